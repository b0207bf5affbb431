"""Replaces etcd's root certificate, phase by phase."""
