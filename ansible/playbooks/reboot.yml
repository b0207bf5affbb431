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
    keel_has_database: "{{ postgresql_found.rc == 0 and inventory_hostname in groups.postgresql | default(groups.keel) }}"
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
      vars: {postgresql_question: spare}
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: await
      when: keel_has_database

    - name: Reboot
      ansible.builtin.reboot:
        reboot_command: systemctl reboot

    - name: Wait for the mesh again
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait

    - name: Wait for the database on this host
      vars: {postgresql_question: works, postgresql_restarted: true}
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: await
      when: keel_has_database and not ansible_check_mode
