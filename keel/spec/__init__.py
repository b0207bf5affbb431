"""The wanted configuration, /etc/keel/spec.yaml."""
