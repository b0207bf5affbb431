"""Repairs damaged state files."""
