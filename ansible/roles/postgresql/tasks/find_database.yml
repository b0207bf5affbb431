---
- name: Ask whether this host has the database
  ansible.builtin.command:
    argv: [grep, -qsxF, "{{ postgresql_header }}", "{{ postgresql_config }}"]
  register: postgresql_found
  check_mode: false
  changed_when: false
  failed_when: false
