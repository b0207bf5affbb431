"""Status, warnings, metrics and alerts."""
