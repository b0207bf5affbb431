"""Snapshots of etcd's data, their copies, and restoring them."""
