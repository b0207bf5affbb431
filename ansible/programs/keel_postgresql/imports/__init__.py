"""The program keel-postgresql-import. docs/postgresql-import.md describes it."""
