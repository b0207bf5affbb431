"""The samples of the textfile for the node exporter. Pure."""

import json

Gauge = tuple[str, str, str]  # The name, the help text, and the sample's line in the textfile.


def gauge(name: str, text: str, value: float, **labels: str) -> Gauge:
    pairs = (f"{key}={json.dumps(label, ensure_ascii=False)}" for key, label in labels.items())
    return name, text, f"{name}{{{','.join(pairs)}}} {float(value)}"
