---
- name: Check the inventory
  ansible.builtin.import_playbook: common/database.yml

- name: Stop the database on all hosts
  hosts: "{{ 'postgresql' if 'postgresql' in groups else 'keel' }}"
  gather_facts: false
  become: true
  strategy: linear
  tasks:
    - name: Stop the standbys, and then the primary
      ansible.builtin.import_role:
        name: keel.cluster.postgresql
        tasks_from: stop
