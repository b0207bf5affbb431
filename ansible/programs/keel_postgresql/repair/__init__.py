"""Brings back a standby that is stuck."""
