"""The checks for keel, and what the playbooks ask about the database. They change nothing."""
