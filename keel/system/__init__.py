"""The only code that touches the machine; flows get it as one keel.ports.Host."""
