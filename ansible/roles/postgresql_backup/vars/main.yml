---
# The public variables.
_keel_backup_repository: "{{ lookup('keel.cluster.variable', 'postgresql_backup_repository') }}"
_keel_backup_passphrase: "{{ lookup('keel.cluster.variable', 'postgresql_backup_passphrase') }}"
_keel_backup_ssh_key: "{{ lookup('keel.cluster.variable', 'postgresql_backup_ssh_key') }}"
_keel_backup_host_keys: "{{ lookup('keel.cluster.variable', 'postgresql_backup_host_keys') }}"
_keel_backup_s3_key: "{{ lookup('keel.cluster.variable', 'postgresql_backup_s3_key') }}"
_keel_backup_s3_secret: "{{ lookup('keel.cluster.variable', 'postgresql_backup_s3_secret') }}"
_keel_backup_s3_region: "{{ lookup('keel.cluster.variable', 'postgresql_backup_s3_region') }}"
_keel_backup_keep_days: "{{ lookup('keel.cluster.variable', 'postgresql_backup_keep_days') }}"
_keel_backup_queue_mb: "{{ lookup('keel.cluster.variable', 'postgresql_backup_queue_mb') }}"
_keel_backup_test_days: "{{ lookup('keel.cluster.variable', 'postgresql_backup_test_days') }}"
_keel_backup_verify_days: "{{ lookup('keel.cluster.variable', 'postgresql_backup_verify_days') }}"
_keel_backup_archive_seconds: "{{ lookup('keel.cluster.variable', 'postgresql_backup_archive_seconds') }}"
_keel_backup_options: "{{ lookup('keel.cluster.variable', 'postgresql_backup_options') }}"
_keel_backup_restore_time: "{{ lookup('keel.cluster.variable', 'postgresql_restore_time', default='latest') }}"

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
_keel_backup_wanted: "{{ _keel_backup_repository not in ['', 'none', none] }}"
_keel_backup_repositories: >-
  {{ query('keel.cluster.variable', 'postgresql_backup_repository', hosts=_keel_pg_hosts, default='')
     | reject('in', ['', 'none', none]) }}
_keel_backup_testers: >-
  {{ _keel_pg_hosts
     | zip(query('keel.cluster.variable', 'postgresql_backup_test_days', hosts=_keel_pg_hosts, default=1))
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
  repository: "{{ _keel_backup_repository }}"
  passphrase: "{{ _keel_backup_passphrase }}"
  ssh_key: "{{ _keel_backup_ssh_key }}"
  host_keys: "{{ _keel_backup_host_keys }}"
  s3_key: "{{ _keel_backup_s3_key }}"
  s3_secret: "{{ _keel_backup_s3_secret }}"
  s3_region: "{{ _keel_backup_s3_region }}"
  keep_days: "{{ _keel_backup_keep_days }}"
  queue_mb: "{{ _keel_backup_queue_mb }}"
  test_days: "{{ _keel_backup_test_days }}"
  verify_days: "{{ _keel_backup_verify_days }}"
  archive_seconds: "{{ _keel_backup_archive_seconds }}"
  options: "{{ _keel_backup_options }}"
  is_new_database: "{{ _keel_backup_hosts_with_data | length == 0 and not _keel_backup_restoring }}"
