---
_keel_backup_program: /usr/local/sbin/keel-postgresql-backup
_keel_backup_library: /usr/local/lib/keel-postgresql-backup
_keel_backup_config: /etc/keel-postgresql-backup/pgbackrest.conf
_keel_backup_timers: [postgresql-backup.timer, postgresql-restore-test.timer]
_keel_backup_paths:
  - "{{ _keel_backup_library }}/pgbackrest-fetch"
  - "{{ _keel_backup_library }}/pgbackrest-push"
  - "{{ _keel_backup_library }}/pgbackrest-replay"
  - /etc/systemd/system/postgresql-backup.service
  - /etc/systemd/system/postgresql-backup.timer
  - /etc/systemd/system/postgresql-restore-test.service
  - /etc/systemd/system/postgresql-restore-test.timer
  - /etc/systemd/system/postgresql-verify.service
_keel_backup_wanted: "{{ postgresql_backup_repository not in ['', 'none', none] }}"
_keel_backup_repositories: >-
  {{ postgresql_hosts | map('extract', hostvars) | map(attribute='postgresql_backup_repository', default='')
     | reject('in', ['', 'none', none]) }}
_keel_backup_testers: >-
  {{ postgresql_hosts
     | zip(postgresql_hosts | map('extract', hostvars) | map(attribute='postgresql_backup_test_days', default=1))
     | rejectattr(1, 'in', [0, '0']) | map('first') | list }}
_keel_backup_restoring: "{{ _keel_pg_restoring | default(false) }}"
# The limit for a backup or a restore that a playbook waits for.
_keel_backup_seconds: 172800

# What tasks/survey.yml has read.
_keel_backup_configured: "{{ 'pg1-path=' in _keel_backup_found.stdout }}"
_keel_backup_copy: "{{ _keel_backup_found.stdout | regex_findall('pg1-path=(.*)') | last | dirname }}/copy"
_keel_backup_hosts_with_data: >-
  {{ ansible_play_hosts | map('extract', hostvars)
     | selectattr('_keel_backup_found.stdout_lines', 'contains', 'has-data')
     | map(attribute='inventory_hostname') }}

_keel_backup_request:
  repository: "{{ postgresql_backup_repository }}"
  passphrase: "{{ postgresql_backup_passphrase }}"
  ssh_key: "{{ postgresql_backup_ssh_key }}"
  host_keys: "{{ postgresql_backup_host_keys }}"
  s3_key: "{{ postgresql_backup_s3_key }}"
  s3_secret: "{{ postgresql_backup_s3_secret }}"
  s3_region: "{{ postgresql_backup_s3_region }}"
  keep_days: "{{ postgresql_backup_keep_days }}"
  queue_mb: "{{ postgresql_backup_queue_mb }}"
  test_days: "{{ postgresql_backup_test_days }}"
  verify_days: "{{ postgresql_backup_verify_days }}"
  archive_seconds: "{{ postgresql_backup_archive_seconds }}"
  options: "{{ postgresql_backup_options }}"
  is_new_database: "{{ _keel_backup_hosts_with_data | length == 0 and not _keel_backup_restoring }}"
