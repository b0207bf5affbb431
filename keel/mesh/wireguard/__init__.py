"""This node's WireGuard interface, its peers, its firewall, and network changes with an undo."""
