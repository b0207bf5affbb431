"""Statuses for the tests of the page, and for the screenshot in the README."""

from collections.abc import Mapping
from enum import Enum
from itertools import combinations

from msgspec import Struct, structs

from keel.cli.page import backups, html
from keel.cli.status import collect_status
from keel.mesh.etcd.backup.copies import Copied
from keel.mesh.etcd.cluster.version_policy import Versions
from keel.mesh.etcd.rotation.phases import RotationPhase, RotationSummary
from keel.mesh.monitoring.deciding.check_results import CheckState
from keel.mesh.monitoring.deciding.status_document import CheckRow, FailureRow, PathRow, WaitRow
from keel.mesh.monitoring.deciding.verdict import MemberState
from keel.mesh.monitoring.problems.problem import Problem, Severity
from keel.mesh.reach.tolerance import LinkKind
from keel.values.record_types import replace

MARKUP = (
    "<b id=x>\"'></title></style></text></svg></code><script>window.ran=1</script>"
    "<img src=/x onerror=window.ran=1>`<a href=//x.invalid>`{{7*7}}&amp;"
)


def page_of(world, name, status=None):
    host = world.host(name)
    return html.status_page(status or collect_status(host), backups.collect(host), host.clock.now())


def lose(world, name):
    """Switch a member off, and wait until a shows the member as down."""
    collect_status(world.host("a"))
    world.off(name)
    world.find_paths(seconds=60)


def with_members(status, count, prefix="server"):
    """Give the status `count` members. Of every five, the fourth is behind NAT and the fifth is
    down. This node is behind NAT too, and the second member is the relay."""
    names = [f"{prefix}-{number:02}" for number in range(1, count + 1)]
    behind_nat = set(names[3::5]) | {names[0]}
    down = set(names[4::5])

    def path(pair):
        if down.intersection(pair):
            return PathRow(between=pair, path=LinkKind.NONE, relay=None)
        if behind_nat.issuperset(pair):
            return PathRow(between=pair, path=LinkKind.RELAYED, relay=names[1])
        return PathRow(between=pair, path=LinkKind.DIRECT, relay=None)

    own = next(row for row in status.overview if row.is_self)
    rows = [replace(own, name=names[0])]
    for number, name in enumerate(names[1:], 1):
        link = path((names[0], name))
        row = replace(own, name=name, is_self=False, leader=False, signer=False)
        row = replace(row, path=link.path, relay=link.relay, round_trip_seconds=0.037 * number)
        if name in down:
            row = replace(row, state=MemberState.DOWN, round_trip_seconds=None)
        rows.append(row)
    return replace(status, overview=tuple(rows), paths=tuple(map(path, combinations(names, 2))))


def page_with_markup(world, name):
    """Return a page that has every optional part, and MARKUP at the start of every text."""
    host = world.host(name)
    now = host.clock.now()
    status = with_members(collect_status(host), 5)
    etcd = replace(
        status.etcd,
        removed_signer="removed-signer",
        fault_tolerance_limited_by=("only-relay",),
        package=Versions(running="running-version", installed="", available="new-version"),
        waiting=(WaitRow(what="wait-what", waiting_for="wait-for", since=now, why="wait-why"),),
        failures=(FailureRow(code="failure-code", text="failure-text", since=now),),
    )
    warning = Problem(
        code="warning-code",
        severity=Severity.CRITICAL,
        text="warning-text",
        remedy="its-remedy",
    )
    status = replace(
        status,
        etcd=etcd,
        warnings=(warning,),
        checks=(CheckRow(name="check-name", state=CheckState.OK, text="check-text"),),
        mesh=replace(status.mesh, ipv4_range="10.200.0.0/16"),
        advice=(
            Problem(
                code="advice-code",
                severity=Severity.ADVICE,
                text="advice-text",
                remedy="advice-remedy",
            ),
        ),
        rotation=RotationSummary(phase=RotationPhase.SWITCHING, since=now, waits_for=("lagging",)),
        recovery=replace(status.recovery, recoverable=False, why="not-why", remedy="not-remedy"),
    )
    failed = Copied(place="", taken=now, tried=now, problem="copy-problem")
    stored = replace(backups.collect(host), copies={"copy-place": failed})
    return html.status_page(_marked(status), _marked(stored), now)


MARKED_TEXTS = (
    *("server-01", "server-05", "removed-signer", "running-version", "new-version"),
    *("wait-what", "wait-for", "wait-why", "failure-code", "failure-text", "warning-code"),
    *("warning-text", "its-remedy", "lagging", "not-why", "advice-text", "advice-remedy"),
    *("copy-place", "copy-problem", "check-name", "check-text"),
)
"""The texts of `page_with_markup` that a reader must see."""


def _marked(value):
    match value:
        case Enum():
            return value
        case str():
            return MARKUP + value
        case tuple():
            return tuple(map(_marked, value))
        case Mapping():
            return {_marked(key): _marked(item) for key, item in value.items()}
        case Struct():
            fields = structs.asdict(value).items()
            return replace(value, **{name: _marked(item) for name, item in fields})
    return value
