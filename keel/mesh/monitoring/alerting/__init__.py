"""Reports problems while nobody looks: alerts, metrics, and the log."""
