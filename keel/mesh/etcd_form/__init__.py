"""`keel mesh etcd form`, with its preflight checks."""
