"""The status as a web page: `keel mesh page` and `keel mesh status --html`."""
