"""The certificate authority: enrolls members, and signs, renews and revokes certificates."""
