---
# Each variable also has a name that begins with `keel_`, which takes precedence.

# All hosts of the database, including those that --limit leaves out.
postgresql_hosts: "{{ groups.postgresql | default(groups.keel) }}"
# How long the playbook waits for the standbys. A new standby first copies the whole database.
postgresql_wait_minutes: 10

# The port on each host that leads to the primary: 5000, unless another program had it first.
postgresql_local_port: "{{ _keel_pg_host | keel.cluster.postgresql_default_port }}"
# The container bridges that reach this port, each with the host's address on it.
postgresql_local_bridges:
  docker0: 172.17.0.1/16
  podman0: 10.88.0.1/16

# Each user has `name` and `password`. Each database has `name` and `owner`.
postgresql_users: []
postgresql_databases: []
# PostgreSQL's settings, such as {max_connections: 200}.
postgresql_parameters: {}
# The lines of pg_hba.conf for applications. Without any, the playbook leaves those rules as they are.
postgresql_access_rules: []
# More packages for every host, such as those of extensions.
postgresql_packages: []
# The version of a new cluster, if it is not that of the hosts' Debian release.
postgresql_major_version: ""
# The host that the playbooks make the primary at their end.
postgresql_primary: ""

# The standby to promote if Patroni cannot choose a primary. That may lose commits.
postgresql_promote: ""

# Replaces the passwords of postgres, replicator and Patroni's API. It has no short name.
keel_postgresql_new_passwords: false
