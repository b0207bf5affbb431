---
# These tasks change only apt's indexes and its cache.
- name: Look for the database
  ansible.builtin.import_tasks: find_database.yml

- name: Require the database
  ansible.builtin.fail:
    msg: "This host has no database. Hint: run the playbook keel.cluster.postgresql first."
  when: _keel_pg_found.rc != 0

- name: Require that every host of the run works
  vars: {_keel_pg_question: works}
  ansible.builtin.import_tasks: await.yml

- name: Find the packages and the roles
  ansible.builtin.import_tasks: find_pending.yml

- name: Download the updates
  keel.cluster.packages:
    names: "{{ _keel_pg_pending.packages }}"
    upgrade: true
    download_only: true
  register: _keel_pg_download

- name: Show what waits
  ansible.builtin.debug:
    msg:
      updates: "{{ _keel_pg_download.packages }}"
      reasons for a restart: "{{ _keel_pg_pending.restart + _keel_pg_pending.port_restart }}"
  changed_when: ansible_check_mode and (_keel_pg_pending.restart + _keel_pg_pending.port_restart) | length > 0

- name: Tell the primary from the standbys
  ansible.builtin.group_by:
    key: postgresql_update_{{ 'primary' if _keel_pg_pending.is_primary else 'standbys' }}
  changed_when: false
