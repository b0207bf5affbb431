---
- name: Look for updates and restarts that wait
  ansible.builtin.command:
    argv: [python3, -I, "-", json]
    stdin: "{{ lookup('file', 'pending_work.py') }}"
  register: _keel_pg_pending_work
  check_mode: false
  changed_when: false

- name: Note what waits
  ansible.builtin.set_fact:
    _keel_pg_pending: "{{ _keel_pg_pending_work.stdout | from_json }}"
