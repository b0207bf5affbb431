---
- name: Check the inventory
  ansible.builtin.import_playbook: common/group.yml

- name: Replace dead members
  hosts: keel
  gather_facts: false
  become: true
  strategy: linear
  any_errors_fatal: true
  vars:
    _keel_dead: "{{ keel_replace | default('') | split(',') | map('trim') | select }}"
  tasks:
    - name: Require the dead members' names
      ansible.builtin.assert:
        that: _keel_dead | length > 0 and _keel_dead is subset(ansible_play_hosts)
        fail_msg: >-
          Name the dead hosts with `-e keel_replace=NAME,NAME`.
          The hosts of this run are {{ ansible_play_hosts | join(', ') }}.
        quiet: true
      run_once: true

    - name: Require the recovery key
      ansible.builtin.assert:
        that: keel_recovery_key is defined and _keel_key_path is file
        fail_msg: >-
          This machine has no file {{ _keel_key_path | default('with the recovery key') }}.
          Set keel_recovery_key to the file of the mesh's recovery key.
        quiet: true
      run_once: true

    - name: Require that the recovery key can be read
      ansible.builtin.assert:
        that: lookup('file', _keel_key_path, errors='ignore') is string
        fail_msg: You cannot read the recovery key. Run `sudo chown $USER {{ _keel_key_path | quote }}`.
        quiet: true
      run_once: true

    - name: Check the variables
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: variables

    - name: Install keel on the new machines
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: install
      when: inventory_hostname in _keel_dead

    - name: Find the mesh
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: survey
      run_once: true

    - name: Configure the new machines
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: configure
      when: inventory_hostname in _keel_dead and not (ansible_check_mode and _keel_package is changed)

    - name: Replace the members
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: replace
      run_once: true

    - name: Wait for the mesh
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait
      when: inventory_hostname in _keel_dead and not ansible_check_mode
