"""The actions and observations that scenarios and benchmarks share, one module per subject."""
