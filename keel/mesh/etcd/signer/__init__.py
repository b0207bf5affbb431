"""Decides which member is the signer, and exports, moves and replaces the signer's keys."""
