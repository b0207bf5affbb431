---
- name: Look for updates and restarts that wait
  ansible.builtin.command:
    argv: [python3, -I, "-", json]
    stdin: "{{ lookup('file', 'pending_work.py') }}"
  register: postgresql_pending_work
  check_mode: false
  changed_when: false

- name: Note what waits
  ansible.builtin.set_fact:
    postgresql_pending: "{{ postgresql_pending_work.stdout | from_json }}"
