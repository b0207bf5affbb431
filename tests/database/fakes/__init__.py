"""Fakes for the database's programs. Their answers follow the output of the real programs."""
