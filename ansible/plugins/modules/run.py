"""Lets ansible-doc find `keel.cluster.run`. The action plugin of the same name does the work.

The documentation is in run.yml. Debian 13's ansible-lint cannot read it from a Python file, because
the linter passes a relative path, which ansible-core 2.19 refuses.
"""
