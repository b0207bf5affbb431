---
- name: Look for the database and for the configuration of its backups
  ansible.builtin.command:
    cmd: find -H {{ _keel_backup_data }} {{ _keel_backup_config }} -maxdepth 0 -not -empty
  register: _keel_backup_found
  check_mode: false
  changed_when: false
  failed_when: false # find fails for a path that does not exist.
