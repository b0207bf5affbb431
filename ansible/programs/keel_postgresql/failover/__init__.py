"""Decides which host may become the primary, and when a primary hands over."""
