"""Snapshots of etcd's data: taking, keeping, copying and restoring them."""
