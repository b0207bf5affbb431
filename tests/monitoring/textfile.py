"""Reads keel's metrics file as Prometheus does."""

from prometheus_client.parser import text_string_to_metric_families


def exporter_on(world, name):
    """Create the node exporter's directory, and return the path of keel's metrics file."""
    path = world.host(name).paths.textfile
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


def gauges(path):
    """Return the value of every gauge, by name and label values."""
    families = text_string_to_metric_families(path.read_text())
    found = [one for family in families if family.type == "gauge" for one in family.samples]
    return {(one.name, *sorted(one.labels.values())): one.value for one in found}
