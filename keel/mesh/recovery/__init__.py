"""The recovery key, and the encrypted files that every member holds for it."""
