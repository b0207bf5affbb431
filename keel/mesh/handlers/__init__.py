"""Handles the requests of other members, and the requests of this node's channel process."""
