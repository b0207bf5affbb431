"""Lets ansible-doc find `keel.cluster.postgresql_program`. See run.py."""
