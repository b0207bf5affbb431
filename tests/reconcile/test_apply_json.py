"""The document of `keel spec apply --json`."""

from keel.cli import spec as cli_spec
from keel.mesh.lifecycle import create
from keel.mesh.node import spec_file
from tests.fakes.net import FakeNet


def test_each_change_begins_with_its_action_and_subject(tmp_path):
    node = FakeNet(tmp_path).node("a")
    create.create(node.host, spec_file.load(node.host))
    node.paths.spec.parent.mkdir(parents=True, exist_ok=True)
    node.paths.spec.write_text("network: {wireguard: {port: 51999}}\n")

    report = cli_spec.apply.run(node.host)

    step = "change the WireGuard port from 51820 to 51999"
    assert report.document["changed"] == [f"change-network wireguard.port: {step}"]
    assert report.text == f"Applied the spec. Completed steps:\n  - {step}"
