"""This node's own etcd: its configuration, its start guard and its health."""
