---
# These tasks change only apt's indexes and its cache.
- name: Look for the database
  ansible.builtin.import_tasks: find_database.yml

- name: Require the database
  ansible.builtin.fail:
    msg: "This host has no database. Hint: run the playbook keel.cluster.postgresql first."
  when: postgresql_found.rc != 0

- name: Require that every host of the run works
  vars: {postgresql_question: works}
  ansible.builtin.import_tasks: await.yml

- name: Find the packages and the roles
  ansible.builtin.import_tasks: find_pending.yml

- name: Download the updates
  keel.cluster.packages:
    names: "{{ postgresql_pending.packages }}"
    upgrade: true
    download_only: true
  register: postgresql_download

- name: Show what waits
  ansible.builtin.debug:
    msg:
      updates: "{{ postgresql_download.packages }}"
      reasons for a restart: "{{ postgresql_pending.restart + postgresql_pending.port_restart }}"
  changed_when: ansible_check_mode and (postgresql_pending.restart + postgresql_pending.port_restart) | length > 0

- name: Tell the primary from the standbys
  ansible.builtin.group_by:
    key: postgresql_update_{{ 'primary' if postgresql_pending.is_primary else 'standbys' }}
  changed_when: false
