---
- name: Ask whether this host has the database
  ansible.builtin.command:
    argv: [grep, -qsxF, "{{ _keel_pg_header }}", "{{ _keel_pg_config }}"]
  register: _keel_pg_found
  check_mode: false
  changed_when: false
  failed_when: false
