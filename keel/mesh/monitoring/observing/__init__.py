"""Collects the facts: pings the members, queries etcd, and reads this node's files."""
