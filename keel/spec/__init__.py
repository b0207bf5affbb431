"""The spec: this node's configuration file, /etc/keel/spec.yaml."""
