---
- name: Check the inventory
  ansible.builtin.import_playbook: common/group.yml

- name: Reboot one member at a time
  hosts: keel
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  vars:
    _keel_has_database: "{{ _keel_pg_found.rc == 0 and inventory_hostname in groups.postgresql | default(groups.keel) }}"
  tasks:
    - name: Wait for the mesh
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait

    - name: Look for the database
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: find_database

    - name: Require that the database can spare this host
      vars: {_keel_pg_question: spare}
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: await
      when: _keel_has_database

    - name: Reboot
      ansible.builtin.reboot:
        reboot_command: systemctl reboot

    - name: Wait for the mesh again
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait

    - name: Wait for the database on this host
      vars: {_keel_pg_question: works, _keel_pg_restarted: true}
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: await
      when: _keel_has_database and not ansible_check_mode

- name: Move the primary
  ansible.builtin.import_playbook: common/primary.yml
