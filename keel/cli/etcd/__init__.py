"""The commands below `keel mesh etcd`."""
