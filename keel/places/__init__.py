"""Where keel is on a machine: its files and its units."""
