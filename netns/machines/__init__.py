"""The running lab: its appliances, and its state between two commands."""
