---
postgresql_backup_program: /usr/local/sbin/keel-postgresql-backup
postgresql_backup_library: /usr/local/lib/keel-postgresql-backup
postgresql_backup_config: /etc/keel-postgresql-backup/pgbackrest.conf
postgresql_backup_data: /var/lib/postgresql/17/keel
postgresql_backup_copy: /var/lib/postgresql/17/copy
postgresql_backup_timers: [postgresql-backup.timer, postgresql-restore-test.timer]
postgresql_backup_paths:
  - "{{ postgresql_backup_program }}"
  - "{{ postgresql_backup_library }}/pgbackrest-push"
  - "{{ postgresql_backup_library }}/pgbackup/__init__.py"
  - "{{ postgresql_backup_library }}/pgbackup/backups.py"
  - "{{ postgresql_backup_library }}/pgbackup/checks.py"
  - "{{ postgresql_backup_library }}/pgbackup/cli.py"
  - "{{ postgresql_backup_library }}/pgbackup/host.py"
  - "{{ postgresql_backup_library }}/pgbackup/policy.py"
  - "{{ postgresql_backup_library }}/pgbackup/restore.py"
  - "{{ postgresql_backup_library }}/pgbackup/settings.py"
  - /etc/systemd/system/postgresql-backup.service
  - /etc/systemd/system/postgresql-backup.timer
  - /etc/systemd/system/postgresql-restore-test.service
  - /etc/systemd/system/postgresql-restore-test.timer
postgresql_backup_wanted: "{{ postgresql_backup_repository not in ['', 'none', none] }}"
postgresql_backup_repositories: >-
  {{ postgresql_hosts | map('extract', hostvars) | map(attribute='postgresql_backup_repository', default='')
     | reject('in', ['', 'none', none]) }}
postgresql_backup_restoring: "{{ postgresql_restoring | default(false) }}"
# The limit for a backup or a restore that a playbook waits for.
postgresql_backup_seconds: 172800

# What tasks/survey.yml has read.
postgresql_backup_configured: "{{ postgresql_backup_config in postgresql_backup_found.stdout_lines }}"
postgresql_backup_hosts_with_data: >-
  {{ ansible_play_hosts | map('extract', hostvars)
     | selectattr('postgresql_backup_found.stdout_lines', 'contains', postgresql_backup_data)
     | map(attribute='inventory_hostname') }}

postgresql_backup_request:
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
  options: "{{ postgresql_backup_options }}"
  is_new_database: "{{ postgresql_backup_hosts_with_data | length == 0 and not postgresql_backup_restoring }}"
