---
- name: Check the inventory
  ansible.builtin.import_playbook: common/database.yml

- name: Restore PostgreSQL from its backups
  hosts: "{{ 'postgresql' if 'postgresql' in groups else 'keel' }}"
  gather_facts: false
  become: true
  strategy: linear
  vars:
    _keel_pg_restoring: "{{ lookup('keel.cluster.variable', 'postgresql_restore_into', default='copy') == 'cluster' }}"
  tasks:
    - name: Require a known destination
      ansible.builtin.assert:
        that: lookup('keel.cluster.variable', 'postgresql_restore_into', default='copy') in ['copy', 'cluster']
        fail_msg: postgresql_restore_into must be copy or cluster.
        quiet: true
      run_once: true

    - name: Restore a copy beside the cluster
      ansible.builtin.include_role:
        name: keel.cluster.postgresql_backup
        tasks_from: beside
      when: not _keel_pg_restoring

    - name: Fill a new cluster
      when: _keel_pg_restoring
      block:
        - name: Check the hosts
          ansible.builtin.include_role:
            name: keel.cluster.postgresql_backup
            tasks_from: require_empty

        - name: Set up the cluster with the restored database
          ansible.builtin.include_role:
            name: keel.cluster.postgresql

- name: Give the local port to the new cluster's clients
  hosts: "{{ 'postgresql_clients:!postgresql' if ['postgresql', 'postgresql_clients'] is subset(groups) else '!all' }}"
  gather_facts: false
  become: true
  tasks:
    - name: Set up a client
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: client
      when: lookup('keel.cluster.variable', 'postgresql_restore_into', default='copy') == 'cluster'

- name: Move the primary
  ansible.builtin.import_playbook: common/primary.yml
  when: lookup('keel.cluster.variable', 'postgresql_restore_into', default='copy') == 'cluster'
