---
- name: Look for the database and for the configuration of its backups
  ansible.builtin.shell: |
    find -H /var/lib/postgresql/*/keel -maxdepth 0 -not -empty -printf 'has-data\n'
    grep ^pg1-path= {{ _keel_backup_config }}
  register: _keel_backup_found
  check_mode: false
  changed_when: false
  failed_when: false # Both commands fail for a path that does not exist.
