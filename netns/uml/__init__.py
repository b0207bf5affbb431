"""Runs the lab in a User-Mode Linux guest, which has the kernel's WireGuard and netem.

kernel.py    builds the kernel from `options` and `kernel.patch`
guest.py     boots a guest, in which `init` starts job.py
limits.py    says when a guest is needed, and what cannot run there
"""
