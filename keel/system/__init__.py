"""The adapters for the Protocols in keel.ports. No other code touches the machine."""
