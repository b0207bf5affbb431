"""The units and scripts that keel installs when it was not installed as a package."""

import os
import subprocess
import sys
from ipaddress import IPv6Network
from pathlib import Path

import pytest

import keel
from keel.cli import manual
from keel.mesh import etcdconf
from keel.places.paths import Paths
from keel.ports import Completed
from keel.results.errors import ProcFailed
from keel.spec.etcd_overrides import GUARD, LOCAL_GUARD
from keel.system.files import DurableFiles
from keel.system.installation import NOTICE, LocalInstallation, local_unit, program
from tests.cases import cases
from tests.fakes.effects import Effects
from tests.fakes.machine import FakeProc, FakeUnits, RecordingConsole

REPOSITORY = Path(keel.__file__).parent.parent
UNITS = "usr/local/lib/systemd/system"
ETCDS = f"{UNITS}/etcd.service.d/10-keel.conf"


class Machine:
    """A host without keel's packages."""

    def __init__(self, root):
        self.root = root
        self.proc, self.units = FakeProc(), FakeUnits(Effects())
        self.console = RecordingConsole()
        self.installation = LocalInstallation(
            Paths(root),
            files=DurableFiles(),
            units=self.units,
            proc=self.proc,
            console=self.console,
            help_files=manual.everything,
        )

    def laid(self):
        files = (path for path in self.root.rglob("*") if path.is_file())
        return {str(path.relative_to(self.root)): path.read_text() for path in files}


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


def test_every_unit_of_the_packages_is_installed_with_what_it_starts(machine):
    machine.installation.complete(etcd=False)
    laid = machine.laid()
    for path in (REPOSITORY / "systemd").glob("keel-*"):
        assert f"{UNITS}/{path.name}" in laid
    for name, text in laid.items():
        if name.endswith(".service"):
            starts = text.partition("\nExecStart=")[2].split()[0]
            foreign = ("/usr/bin/wireguard-go", "-/usr/bin/timeout", "/bin/sh")
            assert starts in foreign or starts[1:] in laid, name
    assert "usr/local/lib/tmpfiles.d/keel.conf" in laid
    assert "usr/local/lib/systemd/network/10-keel.network" in laid
    assert machine.units.reloads == 1


def test_the_directory_of_the_spec_is_created_and_keeps_the_operators_mode(machine):
    machine.installation.complete(etcd=False)
    settings = machine.root / "etc/keel"
    assert list(settings.iterdir()) == []
    settings.chmod(0o750)
    machine.installation.complete(etcd=False)
    assert settings.stat().st_mode & 0o777 == 0o750


def test_an_interpreter_may_have_any_path(tmp_path):
    odd = tmp_path / "it's mine"
    odd.mkdir()
    (odd / "python").symlink_to("/bin/echo")
    script = tmp_path / "script"
    script.write_text(program(str(odd / "python"), "entry()"))
    done = subprocess.run(["sh", script, "mesh", "up"], capture_output=True, text=True)
    assert done.stdout.startswith("-P -c ")
    assert done.stdout.endswith("\nentry() mesh up\n")


def test_etcds_files_are_installed_only_on_a_node_that_can_run_etcd(machine):
    machine.installation.complete(etcd=False)
    assert (ETCDS in machine.laid(), machine.proc.calls) == (False, [])
    prepare = "/usr/local/libexec/keel/prepare-etcd"
    machine.proc.answers[prepare,] = Completed(
        returncode=0, stdout=b"", stderr=b"keel: stopped the empty member\n"
    )
    machine.installation.complete(etcd=True)
    assert ETCDS in machine.laid()
    assert machine.console.said == ["stopped the empty member"]


def test_only_without_the_package_the_script_is_asked_about_an_empty_etcd(machine):
    assert not machine.installation.would_stop_etcd()
    machine.proc.answers["sh",] = b"empty\n"
    assert machine.installation.would_stop_etcd()
    _, script, option = machine.proc.calls[-1].argv
    assert (Path(script).is_file(), option, machine.laid()) == (True, "--check", {})
    install_package(machine)
    assert not machine.installation.would_stop_etcd()


def test_installing_again_changes_nothing_but_replaces_outdated_files(machine):
    machine.installation.complete(etcd=True)
    before = machine.laid()
    machine.installation.complete(etcd=True)
    assert (machine.laid(), machine.units.reloads) == (before, 1)
    (machine.root / ETCDS).write_text("older")
    machine.installation.complete(etcd=True)
    assert (machine.laid(), machine.units.reloads) == (before, 2)


def test_with_the_package_present_the_local_files_are_removed(machine):
    machine.installation.complete(etcd=True)
    packaged = Paths(machine.root).packaged
    packaged.parent.mkdir(parents=True)
    packaged.write_text("")
    machine.installation.complete(etcd=True)
    assert list(machine.laid()) == [str(packaged.relative_to(machine.root))]


def link_command(machine, *, is_environment=True):
    environment = machine.root / "opt/keel"
    (environment / "bin").mkdir(parents=True)
    if is_environment:
        (environment / "pyvenv.cfg").touch()
    command = machine.root / "usr/local/bin/keel"
    command.parent.mkdir(parents=True)
    command.symlink_to(environment / "bin/keel")
    return command


@pytest.mark.parametrize("is_environment", [True, False])
def test_only_keels_own_command_gives_way_to_the_package(machine, is_environment):
    command = link_command(machine, is_environment=is_environment)
    machine.installation.complete(etcd=True)
    assert command.is_symlink() != is_environment
    install_package(machine)
    assert not machine.installation.is_current(etcd=True)
    machine.installation.complete(etcd=True)
    assert machine.installation.is_current(etcd=True)
    assert os.path.lexists(command) != is_environment


def test_the_launcher_names_the_way_back_if_python_has_changed(tmp_path):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "empty"], check=True)
    script = tmp_path / "script"
    script.write_text(program(str(tmp_path / "empty/bin/python3"), "entry()"))
    done = subprocess.run(["sh", script], capture_output=True, text=True, env={})
    heading, page = done.stderr.split('"')[1], done.stderr.split("share/doc/keel/")[1].strip()
    assert (done.returncode, f"# {heading}\n" in (REPOSITORY / page).read_text()) == (70, True)


def make_older(machine):
    launcher = machine.root / "usr/local/libexec/keel/channel"
    launcher.write_text(launcher.read_text().replace(keel.VERSION, "0.11.0"))


def test_another_version_makes_the_files_outdated_and_restarts_the_channel(machine):
    machine.installation.complete(etcd=False)
    assert machine.installation.is_current(etcd=False)
    assert not machine.installation.is_current(etcd=True)
    make_older(machine)
    assert not machine.installation.is_current(etcd=False)
    machine.installation.complete(etcd=False)
    assert [call.argv[1] for call in machine.proc.calls] == ["try-restart"]
    assert machine.installation.is_current(etcd=False)


def test_the_settings_and_the_help_of_the_packages_are_installed(machine):
    machine.installation.complete(etcd=True)
    texts = machine.laid().values()
    debian = REPOSITORY / "debian"
    others = (debian / "overlay/keel-etcd.py", debian / "needrestart/keel.conf")
    for source in (*(debian / "overlay/apt").iterdir(), *others):
        assert NOTICE + source.read_text() in texts
    assert set(manual.everything().values()) <= set(texts)
    assert "usr/local/share/man/man8/keel.8" in machine.laid()


def test_an_upgrade_removes_the_settings_under_their_former_name(machine):
    machine.installation.complete(etcd=True)
    former = machine.root / "etc/apt/apt.conf.d/52keel-etcd-local"
    former.write_text(NOTICE)
    machine.installation.complete(etcd=True)
    assert not former.exists()


def install_package(machine):
    packaged = Paths(machine.root).packaged
    packaged.parent.mkdir(parents=True)
    packaged.touch()


@pytest.mark.parametrize("change", [install_package, lambda _: None], ids=["package", "upgrade"])
def test_an_interrupted_change_is_repeated(machine, change):
    machine.installation.complete(etcd=False)
    make_older(machine)
    change(machine)
    restart = ("systemctl", "try-restart")
    machine.proc.answers[restart] = Completed(returncode=1, stdout=b"", stderr=b"")
    with pytest.raises(ProcFailed):
        machine.installation.complete(etcd=False)
    assert not machine.installation.is_current(etcd=False)
    del machine.proc.answers[restart]
    machine.installation.complete(etcd=False)
    assert machine.installation.is_current(etcd=False)
    assert [call.argv[:2] for call in machine.proc.calls].count(restart) == 2


def test_the_package_leaves_an_operators_program_alone(machine):
    install_package(machine)
    own = machine.root / "usr/local/libexec/keel/page"
    own.parent.mkdir(parents=True)
    own.write_text("#!/bin/sh\n")
    machine.installation.complete(etcd=False)
    assert (own.exists(), machine.proc.calls) == (True, [])


def test_clear_removes_all_installed_files(machine):
    machine.installation.complete(etcd=True)
    paths = Paths(machine.root)
    for drop_in in (paths.etcd_drop_in, paths.channel_drop_in, paths.etcd_proxy_drop_in):
        drop_in.parent.mkdir(parents=True)
        drop_in.write_text("by a pass")
    machine.installation.clear()
    assert machine.laid() == {}
    assert list(machine.root.rglob("*keel*")) == [machine.root / "etc/keel"]  # for the spec
    machine.installation.clear()
    assert machine.units.reloads == 2


def test_an_operators_own_units_stay(machine):
    own = {f"{UNITS}/keel-copy.timer": "mine", f"{UNITS}/keel-mesh.service.d/more.conf": "too"}
    for name, text in own.items():
        (machine.root / name).parent.mkdir(parents=True, exist_ok=True)
        (machine.root / name).write_text(text)
    masked = machine.root / UNITS / "keel-old.service"
    masked.symlink_to("/dev/null")
    machine.installation.complete(etcd=True)
    assert own.items() <= machine.laid().items()
    machine.installation.clear()
    assert (machine.laid(), masked.is_symlink()) == (own, True)


@cases(
    "seen, line",
    {
        "outside": (["/opt/keel", "/usr"], "ProtectHome=yes"),
        "in a home": (
            ["/root/keel", "/usr", "/home/a b/python"],
            'ProtectHome=tmpfs\nBindReadOnlyPaths="/home/a b/python" "/root/keel"',
        ),
    },
)
def test_a_unit_sees_its_interpreter(seen, line):
    text = local_unit("[Service]\nProtectHome=yes\n", map(Path, seen))
    assert text == f"[Service]\n{line}\n"


def test_the_drop_in_uses_the_packaged_or_the_local_guard():
    prefix = IPv6Network("fd00:1:2:3::/64")
    packaged, local = (
        etcdconf.render_drop_in(prefix, guard=guard).decode() for guard in (GUARD, LOCAL_GUARD)
    )
    assert f"ExecStartPre=+{LOCAL_GUARD}\n" in local
    assert packaged == etcdconf.render_drop_in(prefix).decode()
    assert packaged.replace(GUARD, LOCAL_GUARD) == local
