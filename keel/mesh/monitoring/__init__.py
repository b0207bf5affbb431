"""Status, warnings, metrics, alerts and the command log."""
