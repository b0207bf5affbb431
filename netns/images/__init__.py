"""Builds and caches what appliances boot from: layers of Debian, keel's packages and its wheel."""
