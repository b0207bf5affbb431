"""The benchmarks that netns.commands.bench runs, one module per subject."""
