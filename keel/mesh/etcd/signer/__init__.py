"""Which member signs: its record, and how it is exported, moved and replaced."""
