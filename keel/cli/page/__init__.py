"""The status as a web page: `keel mesh page`."""
