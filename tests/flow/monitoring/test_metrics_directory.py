"""The node exporter reads another directory than Debian's."""

import subprocess

from keel.mesh.monitoring.alerting import alert_watch, notify
from keel.mesh.node import last_pass
from keel.ports import Completed
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.held import failed
from tests.flow.monitoring.alerting_kit import two_with_alert_channels
from tests.monitoring.textfile import exporter_on, gauges

world = given(two_with_alert_channels)


def as_a_unit(call):
    """Run the command of a transient unit with a real shell."""
    argv = [word.replace("$$", "$") for word in call.argv[call.argv.index("--") + 1 :]]
    done = subprocess.run(argv, input=call.stdin, capture_output=True, umask=0o077)
    return Completed(returncode=done.returncode, stdout=done.stdout, stderr=done.stderr)


def name_directory(world):
    node = world.net.nodes["b"]
    setting = "monitor: {metrics_directory: /srv/text $files}\n"
    node.paths.spec.write_text(node.paths.spec.read_text() + setting)
    node.proc.answers["systemd-run", "--quiet"] = as_a_unit
    return node.paths.root / "srv/text $files"


def tend(world):
    world.net.clock.sleep(notify.QUIET_INTERVAL_SECONDS + 1)
    world.timers("b")


def test_the_named_directory_has_the_metrics_until_the_node_leaves(world):
    directory = name_directory(world)
    tend(world)
    (path,) = directory.iterdir()
    assert (path.name, path.stat().st_mode & 0o777) == ("keel.prom", 0o644)
    assert (alert_watch.TENDED,) in gauges(path)
    assert typed(world, "b", "mesh leave --yes")[0] == 0
    assert not path.exists()


def test_no_link_in_the_directory_is_followed(world, tmp_path):
    directory, other = name_directory(world), tmp_path / "other"
    directory.mkdir(parents=True)
    other.write_text("kept")
    for name in ("keel.prom", "keel.prom.new"):
        (directory / name).symlink_to(other)
    tend(world)
    assert other.read_text() == "kept"
    assert gauges(directory / "keel.prom")


def test_an_unusable_directory_is_reported_and_does_not_stop_the_sync(world):
    directory = name_directory(world)
    directory.parent.mkdir()
    directory.touch()
    tend(world)
    assert "metrics-directory" in failed(world, "b")
    said = " ".join(typed(world, "b", "mesh status")[1].split())
    assert "/srv/text $files: File exists" in said
    world.net.clock.sleep(last_pass.SILENT_SECONDS + 60)
    assert typed(world, "b", "mesh sync")[0] == 0


def test_an_exporter_lets_systemd_run_the_tend_on_a_node_without_etcd(world):
    exporter_on(world, "b")
    world.sync("b")
    assert world.host("b").paths.monitored.exists()
