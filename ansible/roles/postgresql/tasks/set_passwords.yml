---
# Gives the database the passwords of Patroni's file. Only the primary acts.
- name: Set the passwords of postgres and replicator in the database
  keel.cluster.postgresql_program:
    command: "{{ ['set-passwords', _keel_pg_seconds | string] + (['--dry-run'] if ansible_check_mode else []) }}"
  when: _keel_pg_is_configured
  register: _keel_pg_set_passwords
  check_mode: false
  changed_when: "'new password' in _keel_pg_set_passwords.stdout"
