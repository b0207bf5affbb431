"""The passes that bring this node into the wanted state: sync, tend and apply."""
