---
- name: Check the inventory
  ansible.builtin.import_playbook: common/database.yml

- name: Plan the update
  hosts: "{{ 'postgresql' if 'postgresql' in groups else 'keel' }}"
  gather_facts: false
  become: true
  any_errors_fatal: true
  strategy: linear
  tasks:
    - name: Find out what waits
      ansible.builtin.import_role:
        name: keel.cluster.postgresql
        tasks_from: update_plan

# The group has its hosts in the order in which they responded, which differs between runs.
- name: Update one standby at a time
  hosts: postgresql_update_standbys
  order: sorted
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Update the standby
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: update_host
      when: not ansible_check_mode

- name: Apply a lowered limit to the primary
  hosts: postgresql_update_primary
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart the primary in place
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: update_limits
      when: not ansible_check_mode and _keel_pg_pending.lowers_limit

- name: Apply a lowered limit to the standbys
  hosts: postgresql_update_standbys
  order: sorted
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart the standby again
      vars:
        _keel_pg_primaries: "{{ groups.postgresql_update_primary | default([]) | map('extract', hostvars) }}"
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: update_host
      when: _keel_pg_primaries | selectattr('_keel_pg_lowered', 'defined') | length > 0

- name: Update the primary
  hosts: postgresql_update_primary
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Update the primary, with one switchover
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: update_host
      when: not ansible_check_mode

- name: Move the primary
  ansible.builtin.import_playbook: common/primary.yml
