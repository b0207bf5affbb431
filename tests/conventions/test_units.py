"""The systemd units: their hardening, and the settings that other parts of keel rely on."""

import configparser
import re
import subprocess
from ipaddress import IPv6Network
from pathlib import Path

import pytest

import keel
from keel.cli import parser
from keel.cli.command_tree import TREE
from keel.mesh.channel.limits import SLOW, Limits
from keel.mesh.etcdconf import render_drop_in
from keel.places.paths import Paths
from keel.places.unit_names import PASSES
from keel.ports.parallel import MAX_THREADS
from keel.spec.model import DEFAULT_INTERFACE
from tests.cases import cases
from tests.fakes import fence

REPOSITORY = Path(keel.__file__).parent.parent
SYSTEMD = REPOSITORY / "systemd"
SERVICES = sorted(SYSTEMD.glob("*.service"))
UNITS = sorted([*SERVICES, *SYSTEMD.glob("*.socket"), *SYSTEMD.glob("*.timer")])
WAIT = SYSTEMD / "keel-mesh-wait.service"
LIBEXEC = {path.name for path in (REPOSITORY / "debian" / "libexec").iterdir()}

KEEL_LIMIT = 30
ETCD_LIMIT = 20
"""Limits for the exposure that systemd-analyze reports, from 0 to 100."""

# Debian 13's own unit, without its comments.
DEBIANS_ETCD = """\
[Unit]
Description=etcd - highly-available key value store
Documentation=man:etcd
After=network.target
Wants=network-online.target
[Service]
Environment=DAEMON_ARGS=
Environment=ETCD_NAME=%H
Environment=ETCD_DATA_DIR=/var/lib/etcd/default
EnvironmentFile=-/etc/default/%p
Type=notify
User=etcd
PermissionsStartOnly=true
ExecStart=/usr/bin/etcd $DAEMON_ARGS
Restart=on-abnormal
LimitNOFILE=65536
[Install]
WantedBy=multi-user.target
Alias=etcd2.service
"""


def exposure(limit, root, unit):
    return subprocess.run(
        [
            "systemd-analyze",
            "security",
            "--no-pager",
            "--offline=true",
            f"--threshold={limit}",
            f"--root={root}",
            unit,
        ],
        capture_output=True,
        text=True,
    )


def installed(root, texts):
    for name, text in texts.items():
        target = root / name
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(text)
    return root


@pytest.mark.parametrize("path", SERVICES, ids=lambda path: path.name)
def test_a_service_is_hardened(path, tmp_path):
    name = path.name.replace("@", "@keel0")
    root = installed(tmp_path, {f"usr/lib/systemd/system/{path.name}": path.read_text()})
    done = exposure(KEEL_LIMIT, root, name)
    assert done.returncode == 0, done.stdout + done.stderr


def test_etcd_is_hardened(tmp_path):
    drop_in = render_drop_in(IPv6Network("fd00:1:2:3::/64")).decode()
    root = installed(
        tmp_path,
        {
            "usr/lib/systemd/system/etcd.service": DEBIANS_ETCD,
            "etc/systemd/system/etcd.service.d/50-keel.conf": drop_in,
        },
    )
    done = exposure(ETCD_LIMIT, root, "etcd.service")
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_hardening_check_fails_for_an_unhardened_unit(tmp_path):
    root = installed(tmp_path, {"usr/lib/systemd/system/etcd.service": DEBIANS_ETCD})
    assert exposure(ETCD_LIMIT, root, "etcd.service").returncode != 0


def section(path, name):
    """Return all values of each key in one section, in order."""
    found: dict[str, list[str]] = {}
    current = ""
    for line in path.read_text().splitlines():
        if line.startswith("["):
            current = line.strip("[]")
        elif current == name and "=" in line and not line.startswith("#"):
            key, _, value = line.partition("=")
            found.setdefault(key, []).append(value)
    return found


@pytest.mark.parametrize("path", SERVICES, ids=lambda path: path.name)
def test_a_service_starts_an_existing_program(path):
    program, *argv = section(path, "Service")["ExecStart"][0].split()
    if program == "/usr/bin/keel":
        assert parser.parse(TREE, argv).command
    elif program.startswith("/usr/libexec/keel/"):
        assert program.rpartition("/")[2] in LIBEXEC
    else:
        assert program in ("/usr/bin/wireguard-go", "-/usr/bin/timeout", "/bin/sh")


@pytest.mark.parametrize(
    "path", [*SERVICES, SYSTEMD / "keel-mesh-etcd-fast.timer"], ids=lambda path: path.name
)
def test_units_have_no_start_limit(path):
    """By default systemd refuses the sixth start in ten seconds. Messages and commands can request
    more passes than that, and none may be lost."""
    assert section(path, "Unit")["StartLimitIntervalSec"] == ["0"]


@pytest.mark.parametrize("unit", PASSES)
def test_a_pass_that_is_stopped_by_a_leave_does_not_count_as_failed(unit):
    """By default, a oneshot service that is stopped by a signal counts as failed."""
    (clean,) = section(SYSTEMD / unit, "Service")["SuccessExitStatus"]
    assert clean.split() == ["4", "5", "SIGTERM"]


@pytest.mark.parametrize("path", sorted(SYSTEMD.glob("*.timer")), ids=lambda path: path.name)
def test_a_timer_counts_from_its_own_start_and_never_by_the_calendar(path):
    """A timer must not count from the boot, which may be long before the node joins."""
    assert path.with_suffix(".service") in SERVICES
    keys = section(path, "Timer")
    assert "OnCalendar" not in keys
    assert "OnBootSec" not in keys
    assert "OnActiveSec" in keys
    assert {"OnUnitActiveSec", "OnUnitInactiveSec"} & keys.keys()


@cases(
    "timer, key, period, accuracy",
    {
        "sync": ("keel-mesh-sync", "OnUnitActiveSec", "60s", "5s"),
        "tend": ("keel-mesh-etcd", "OnUnitActiveSec", "5min", "10s"),
        "fast": ("keel-mesh-etcd-fast", "OnUnitInactiveSec", "5s", "500ms"),
    },
)
def test_a_timer_has_its_documented_period(timer, key, period, accuracy):
    keys = section(SYSTEMD / f"{timer}.timer", "Timer")
    assert (keys[key], keys["AccuracySec"]) == ([period], [accuracy])


def test_the_fast_timer_is_never_enabled_and_the_others_are():
    enabled = {p.stem: section(p, "Install").get("WantedBy") for p in SYSTEMD.glob("*.timer")}
    assert enabled.pop("keel-mesh-etcd-fast") is None
    assert set(map(tuple, filter(None, enabled.values()))) == {("timers.target",)}
    assert None not in enabled.values()


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_no_unit_is_bound_to_a_unit_of_another_package(path):
    """firewalld conflicts with nftables.service. If a unit were bound to that service, systemd
    would drop the start of firewalld at boot."""
    keys = section(path, "Unit")
    bound = ("PartOf", "StopPropagatedFrom", "BindsTo", "Requires", "Requisite")
    others = [name for key in bound for names in keys.get(key, []) for name in names.split()]
    # A companion is bound to the service that the operator has declared.
    allowed = ("sysinit.target", "%i.service")
    assert all(name.startswith("keel-") or name in allowed for name in others)


@pytest.mark.parametrize("path", SERVICES, ids=lambda path: path.name)
def test_the_state_directory_may_be_a_link_to_another_disk(path):
    """systemd refuses a StateDirectory= that is a symbolic link, and the unit with it."""
    assert "StateDirectory" not in section(path, "Service")


def test_services_that_touch_the_machine_wait_for_a_mesh():
    genesis = str(Paths().genesis)
    for path in SERVICES:
        if path.name not in ("keel-wireguard@.service", WAIT.name):
            assert genesis in section(path, "Unit")["ConditionPathExists"], path.name


def units_in(path, key):
    return {name for names in section(path, "Unit").get(key, []) for name in names.split()}


def test_ordinary_services_wait_for_the_mesh_but_not_for_long():
    """netns/scenarios/boot.py tests the effect in the lab."""
    assert WAIT.name in units_in(SYSTEMD / "keel-mesh.service", "Wants")
    assert "basic.target" in units_in(WAIT, "Before")
    (start,) = section(WAIT, "Service")["ExecStart"]
    assert re.fullmatch(r"-/usr/bin/timeout \S+ 45 /usr/bin/systemctl .* keel-mesh.service", start)
    assert units_in(WAIT, "After") == {"sysinit.target"}


@pytest.mark.parametrize("path", [path for path in UNITS if path != WAIT], ids=lambda p: p.name)
def test_no_other_unit_can_delay_the_boot(path):
    assert units_in(path, "Before") <= {"shutdown.target", "etcd.service"}


@pytest.mark.parametrize("unit", [WAIT.name, "keel-mesh.service", "keel-wireguard@.service"])
def test_the_units_that_the_boot_waits_for_need_neither_other_services_nor_the_network(unit):
    path = SYSTEMD / unit
    assert section(path, "Unit")["DefaultDependencies"] == ["no"]
    assert units_in(path, "After") - {"nftables.service"} == {"sysinit.target"}
    assert "shutdown.target" in units_in(path, "Conflicts") & units_in(path, "Before")


def test_the_etcd_services_need_the_overlay_or_a_request_to_relay_or_monitoring():
    paths = Paths()
    either = {f"|{path}" for path in (paths.capability_marker, paths.etcd_queue, paths.monitored)}
    for path in SYSTEMD.glob("keel-mesh-etcd*.service"):
        assert either <= set(section(path, "Unit")["ConditionPathExists"])


def test_the_fast_timer_has_the_same_conditions_as_its_service():
    timer, service = (SYSTEMD / f"keel-mesh-etcd-fast.{kind}" for kind in ("timer", "service"))
    wanted = section(service, "Unit")["ConditionPathExists"]
    assert section(timer, "Unit")["ConditionPathExists"] == wanted


def test_networkd_leaves_keels_interfaces_alone():
    network = configparser.ConfigParser()
    network.read(SYSTEMD / "10-keel.network")
    assert network["Match"]["Name"] == "keel*"
    assert DEFAULT_INTERFACE.startswith("keel")
    assert network["Link"]["Unmanaged"] == "yes"


@cases(
    "unit, asking",
    {
        "places and joins": ("keel-channel.service", 2 * (SLOW.at_once or 0)),
        "passes": ("keel-passes.service", 2),
    },
)
def test_the_task_limit_allows_concurrent_queries_of_all_members(unit, asking):
    """Each queried member needs a thread, each caller needs a watchdog, and each started program is
    a task too."""
    service = section(SYSTEMD / unit, "Service")
    served = Limits().connections + Limits().waiting
    wanted = asking * (MAX_THREADS + 1) + served + 32
    assert int(service["TasksMax"][-1]) >= wanted


@pytest.mark.parametrize("unit", ["keel-mesh-etcd.service", "keel-mesh-sync.service"])
def test_the_worker_has_the_same_sandbox_as_the_passes(unit):
    """The worker's unit differs only in how it is started and in its resource limits."""
    own = {"Type", "ExecStart", "Restart", "RestartSec", "TimeoutStopSec", "MemoryMax", "TasksMax"}
    warm = section(SYSTEMD / "keel-passes.service", "Service")
    of_a_pass = section(SYSTEMD / unit, "Service")
    started = {"Type", "ExecStart", "SuccessExitStatus", "TimeoutStartSec"}
    assert {k: v for k, v in warm.items() if k not in own} == {
        k: v for k, v in of_a_pass.items() if k not in started
    }


def test_the_channel_may_do_little():
    """netns/scenarios/etcd_bootstrap.py tests the effect of each setting in the lab."""
    channel = section(SYSTEMD / "keel-channel.service", "Service")
    assert channel["CapabilityBoundingSet"] == ["CAP_NET_ADMIN"]
    assert channel["ReadWritePaths"] == ["/run/keel /var/lib/keel"]
    assert channel["TemporaryFileSystem"] == ["/run:mode=0755"]
    assert channel["BindPaths"] == ["/run/keel -/run/wireguard"]
    hidden = channel["InaccessiblePaths"][0].replace("-", "", 1).split(" -")
    for path in (Paths().etcd_config, Paths().etcd_data, Paths().stray_data):
        assert any(path.is_relative_to(each) for each in hidden)
    assert "ProtectKernelTunables" in channel


def test_the_fake_sandbox_matches_the_unit_of_the_channel():
    """The flow tests run every handler in tests/fakes/fence.py, which must match the unit."""
    channel = section(SYSTEMD / "keel-channel.service", "Service")
    hidden = channel["InaccessiblePaths"][0].split()
    assert [f"-/{path}" for path in fence.HIDDEN] == hidden
    (writable,) = channel["ReadWritePaths"]
    assert {f"/{path}" for path in fence.WRITABLE} == set(writable.split())


def test_the_channel_depends_on_the_socket_of_the_worker():
    unit = section(SYSTEMD / "keel-channel.service", "Unit")
    assert "keel-passes.socket" in unit["Wants"][0]
    assert "keel-passes.socket" in unit["After"][0]
    socket = section(SYSTEMD / "keel-passes.socket", "Socket")
    assert socket["ListenSequentialPacket"] == [str(Paths().passes_socket)]
    assert socket["SocketMode"] == ["0600"]


@pytest.mark.parametrize("path", SERVICES, ids=lambda path: path.name)
def test_no_other_service_is_a_way_around_the_channels_sandbox(path):
    """Through /proc/PID/root, a root process can see the files of any process that has no more
    capabilities than itself. That would expose the sockets that the channel's sandbox hides."""
    channel = section(SYSTEMD / "keel-channel.service", "Service")
    its = set(section(path, "Service")["CapabilityBoundingSet"][0].split())
    mine = set(channel["CapabilityBoundingSet"][0].split())
    is_other_user = section(path, "Service").get("DynamicUser") == ["yes"]
    assert path.name == "keel-channel.service" or is_other_user or its - mine


def test_every_unit_that_the_help_names_exists():
    """Operators copy these names."""
    texts = [parser.build(*item).description for item in TREE.paths().items()]
    named = {word for text in texts for word in re.findall(r"\bkeel-[a-z.-]*[a-z]", text)}
    assert named - {"keel-overlay-etcd"} <= {unit.name for unit in UNITS}  # that one is a package


def test_no_unit_needs_user_namespaces_which_a_hardened_host_switches_off():
    drop_in = render_drop_in(IPv6Network("fd00:1:2:3::/64")).decode()
    for text in (drop_in, *(unit.read_text() for unit in SERVICES)):
        assert "PrivateUsers=" not in text
