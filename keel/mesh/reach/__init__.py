"""Finds a path to each member: directly, through NAT, or through another member as a relay."""
