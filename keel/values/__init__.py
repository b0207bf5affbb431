"""The types of keel's values and records."""
