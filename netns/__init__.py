"""The lab runs Debian containers on one machine, connected by slow and lossy links.

Each container is called an appliance. Start with `netns/lab --help`.
"""
