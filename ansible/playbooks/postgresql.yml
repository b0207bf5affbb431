---
- name: Check the inventory
  ansible.builtin.import_playbook: common/database.yml

- name: Run PostgreSQL with Patroni on the mesh
  hosts: "{{ 'postgresql' if 'postgresql' in groups else 'keel' }}"
  gather_facts: false
  become: true
  roles:
    - keel.cluster.postgresql

- name: Give the local port to the database's clients
  # Without the group postgresql, every member runs the database, and has the port already.
  hosts: "{{ 'postgresql_clients:!postgresql' if ['postgresql', 'postgresql_clients'] is subset(groups) else '!all' }}"
  gather_facts: false
  become: true
  tasks:
    - name: Set up a client
      ansible.builtin.import_role:
        name: keel.cluster.postgresql
        tasks_from: client

- name: Move the primary
  ansible.builtin.import_playbook: common/primary.yml
