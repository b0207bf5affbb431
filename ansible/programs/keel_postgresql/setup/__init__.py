"""What the playbook needs to set up a host: its description, files, users and databases."""
