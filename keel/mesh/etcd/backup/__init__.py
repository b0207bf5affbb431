"""Takes, copies and restores snapshots of etcd's data."""
