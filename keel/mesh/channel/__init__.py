"""The channel: signed requests and answers between members, and the checks on both."""
