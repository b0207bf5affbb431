"""This node's own state: its keys, its copy of the roster, its clock and its systemd units."""
