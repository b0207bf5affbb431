"""Declares every problem of the status, the advice and the doctor. Pure."""
