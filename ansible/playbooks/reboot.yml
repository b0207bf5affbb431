---
- name: Check the inventory
  ansible.builtin.import_playbook: common/group.yml

- name: Reboot one member at a time
  hosts: keel
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Wait for the mesh
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait

    - name: Reboot
      ansible.builtin.reboot:
        reboot_command: systemctl reboot

    - name: Wait for the mesh again
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait
