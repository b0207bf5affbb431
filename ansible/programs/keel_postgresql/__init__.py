"""The programs that run on the hosts of the playbook keel.cluster.postgresql.

The package needs only Python's standard library, and the libraries that Debian's Patroni brings.
It never imports keel, because a database must not depend on keel's private modules.
"""
