"""Certificates for programs that use etcd."""
