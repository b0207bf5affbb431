---
# Every playbook begins with these plays, which change nothing.
- name: Check Ansible and the inventory
  hosts: all,localhost
  gather_facts: false
  strategy: linear
  any_errors_fatal: true
  tasks:
    # Earlier releases turn the numbers in templates into text. They only warn of meta/runtime.yml.
    - name: Require ansible-core 2.19
      ansible.builtin.assert:
        that: (ansible_version.major, ansible_version.minor) >= (2, 19)
        fail_msg: >-
          The playbooks need ansible-core 2.19 or later, and this is {{ ansible_version.full }}.
          Install pipx, and run `pipx install --force 'ansible-core==2.19.*'`.
          Then run the playbook with ~/.local/bin/ansible-playbook.
        quiet: true
      run_once: true

    # A playbook that finds no host would otherwise succeed.
    - name: Require the group keel
      ansible.builtin.assert:
        that: groups.keel | default([]) | length > 0
        fail_msg: The inventory has no host in the group keel. Add the hosts to it, and name the inventory with -i.
        quiet: true
      run_once: true

# Each playbook decides for itself whether it can do without a host that fails here. This play is
# separate, because `any_errors_fatal` ends a run even for an unreachable host that is ignored.
- name: Ask the hosts for their systems
  hosts: keel
  gather_facts: false
  tasks:
    - name: Identify the system
      ansible.builtin.raw: sh -c {{ lookup('file', 'check-system') | quote }}
      register: _keel_system
      ignore_errors: true
      ignore_unreachable: true
      check_mode: false
      changed_when: false

- name: Check the hosts' systems
  hosts: keel
  gather_facts: false
  strategy: linear
  any_errors_fatal: true
  tasks:
    - name: Require Debian 13 with systemd
      vars:
        _keel_unsupported: "{{ _keel_system.stdout | default('') | regex_findall('keel-unsupported: (.*)') }}"
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }} runs {{ _keel_unsupported[0] | trim }}, but keel needs Debian 13 with systemd.
          Install that system on the host, or take the host out of the group keel.
      when: _keel_unsupported | length > 0
