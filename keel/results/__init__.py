"""How a command ends: its outcome or its error, and the remedy."""
