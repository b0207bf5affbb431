"""Invites and the join protocol: tokens, their keys, the messages and the inviter's checks."""
