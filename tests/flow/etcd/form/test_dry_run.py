"""`keel mesh etcd form --dry-run` shows the plan or the refusal, and every measurement."""

import json
import os
from datetime import timedelta
from pathlib import Path

from keel.cli.etcd import form as cli_form
from keel.mesh.channel import rpc
from keel.mesh.etcd_form import measure
from keel.mesh.etcdmsg.form_messages import Measure, Measured
from keel.ports.local_etcd import ForeignEtcd
from keel.results.errors import Exit
from tests.cases import cases
from tests.flow.etcd.form.form_kit import without_root

GOLDEN = Path(__file__).parents[2] / "golden"


def dry_run(world, name, *without):
    found = cli_form.form.run(world.host(name), without=without, dry_run=True)
    assert isinstance(found.document, dict)
    return (
        found.exit,
        found.document,
        "\n".join((found.text, *(f"keel: {one}" for one in found.notes))),
    )


def bad(document):
    return [(c["what"], c["where"]) for c in document["checks"] if c["verdict"] == "no-go"]


def golden(name, document, text):
    """Compare the JSON, with one line for each check and step, and the text with a golden file."""
    rows = [
        f"{key}: {json.dumps(row, sort_keys=True)}"
        for key, value in sorted(document.items())
        for row in (value if value and isinstance(value, list) else [value])
    ]
    wanted = "\n".join((*rows, "", text, ""))
    path = GOLDEN / f"{name}.txt"
    if os.environ.get("KEEL_GOLDEN") == "write":
        path.write_text(wanted)
    assert wanted == path.read_text()


def test_the_dry_run_shows_the_checks_and_the_plan(tmp_path):
    world = without_root(tmp_path)
    world.trust("b", "a")
    code, document, text = dry_run(world, "a")
    assert code is Exit.DONE
    assert document["go"] is True
    assert bad(document) == []
    golden("form-dry-run", document, text)
    assert any(text.startswith("Measuring") for text in world.net.nodes["a"].console.waited)


def test_a_refusal_is_shown_with_the_measurements(tmp_path):
    world = without_root(tmp_path)
    world.net.nodes["c"].power_off()
    code, document, text = dry_run(world, "a")
    assert code is Exit.REFUSED
    assert document["refused"]["rule"] == "form-silent"
    assert document["steps"] == []
    assert document["go"] is False
    assert bad(document) == [("answer", "c")]
    golden("form-dry-run-refused", document, text)


def test_each_member_reports_its_own_measurements(tmp_path):
    world = without_root(tmp_path)
    addresses = {name: world.loaded(name).address for name in "abc"}
    b, c = world.net.nodes["b"], world.net.nodes["c"]
    b.machine.sync = 0.5
    b.machine.free = 1 << 20
    c.machine.etcd = None
    c.machine.links[addresses["b"]] = (0.2, 1.3, None, 1.2, 0.25, 0.2, 0.2, 0.2)
    c.clock.wrong_by = timedelta(seconds=100)
    (b.root / "var/lib/etcd/default").mkdir(parents=True)
    _, document, _ = dry_run(world, "a")
    assert sorted(bad(document)) == [
        ("clock", "c"),
        ("disk-free", "b"),
        ("disk-sync", "b"),
        ("etcd-version", "c"),
        ("foreign-etcd", "b"),
        ("loss", "c -> b"),
    ]
    values = {(check["what"], check["where"]): check["value"] for check in document["checks"]}
    assert values["loss", "c -> b"] == "3 of 8 held up"
    assert values["round-trip", "c -> b"] == "200 ms"


@cases(
    "arrange, found",
    {
        "none": ("nothing", ForeignEtcd.NONE),
        "stray": ("stray", ForeignEtcd.STRAY),
        "data": ("data", ForeignEtcd.DATA),
        "runs": ("runs", ForeignEtcd.RUNNING),
    },
)
def test_an_etcd_that_keel_does_not_manage_is_detected(arrange, found, tmp_path):
    world = without_root(tmp_path)
    node = world.net.nodes["a"]
    if arrange == "stray":
        (node.root / "var/lib/etcd/default").mkdir(parents=True)
    if arrange == "data":
        (node.paths.etcd_data / "member").mkdir(parents=True)
    if arrange == "runs":
        node.units.unit("etcd.service").active = True
    assert measure.measure(node.host, world.spec("a"), ()).foreign is found


def test_paths_are_measured_for_a_trust_root_only(tmp_path):
    """a is a trust root of c, and b is not."""
    world = without_root(tmp_path)

    def links(asker):
        node = world.loaded(asker)
        member = node.view.by_key(world.loaded("c").key)
        assert member is not None
        question = Measure(peers=tuple(world.loaded(name).address for name in "ab"))
        answer = rpc.call(world.host(asker), node, member, "report", question, Measured)
        return len(answer.body.links)

    assert links("a") == 2
    assert links("b") == 0
