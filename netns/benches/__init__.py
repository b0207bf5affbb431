"""The benchmarks that netns.bench runs, one module per subject."""
