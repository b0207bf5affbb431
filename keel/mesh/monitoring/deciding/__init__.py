"""Turns the facts into problems, their causes and their next steps. Pure."""
