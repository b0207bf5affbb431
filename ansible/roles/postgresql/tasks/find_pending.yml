---
- name: Look for updates and restarts that wait
  keel.cluster.postgresql_program:
    command: [pending_work.py, json]
    read_only: true
  register: _keel_pg_pending_work

- name: Note what waits
  ansible.builtin.set_fact:
    _keel_pg_pending: "{{ _keel_pg_pending_work.stdout | from_json }}"
