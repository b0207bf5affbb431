---
# "Backups" in docs/postgresql.md and "Other variables" in docs/postgresql-settings.md describe these variables.
# Each also has a name that begins with `keel_`, which takes precedence.
postgresql_backup_repository: ""
postgresql_backup_passphrase: ""
postgresql_backup_ssh_key: ""
postgresql_backup_host_keys: ""
postgresql_backup_s3_key: ""
postgresql_backup_s3_secret: ""
postgresql_backup_s3_region: us-east-1
postgresql_backup_keep_days: 14
postgresql_backup_queue_mb: 4096
postgresql_backup_test_days: 7
postgresql_backup_verify_days: >-
  {{ _keel_backup_test_days if inventory_hostname in _keel_backup_testers[:1] else 0 }}
postgresql_backup_archive_seconds: 30
postgresql_backup_options: {}
