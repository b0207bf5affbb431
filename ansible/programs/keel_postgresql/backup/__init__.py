"""The program keel-postgresql-backup. "Backups" in docs/postgresql.md describes what it does."""
