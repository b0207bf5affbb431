---
- name: Check the inventory
  ansible.builtin.import_playbook: common/group.yml

- name: Run PostgreSQL with Patroni on the mesh
  hosts: "{{ 'postgresql' if 'postgresql' in groups else 'keel' }}"
  gather_facts: false
  become: true
  roles:
    - keel.cluster.postgresql
