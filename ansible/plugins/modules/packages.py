"""Lets ansible-doc find `keel.cluster.packages`, as run.py does for `keel.cluster.run`."""
