---
- name: Look for the database and for the configuration of its backups
  ansible.builtin.command:
    cmd: find -H {{ postgresql_backup_data }} {{ postgresql_backup_config }} -maxdepth 0 -not -empty
  register: postgresql_backup_found
  check_mode: false
  changed_when: false
  failed_when: false # find fails for a path that does not exist.
