"""The program keel-postgresql-backup. docs/postgresql-backup.md describes what it does."""
