"""`keel mesh doctor`. The module `examination` observes, and the other modules only judge."""
