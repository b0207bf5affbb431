"""The processes that systemd and operators start, and the composition root of their adapters."""
