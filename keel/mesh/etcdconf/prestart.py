"""The guard that runs before every start of etcd: observe, judge, lay (ExecStartPre).

What the start loads is told in etcd-loaded.json. The rules are keel.mesh.etcdconf.startpolicy's.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv6Address
from typing import Protocol

from cryptography import x509
from msgspec.structs import replace

from keel import codec
from keel.errors import EtcdError, PkiRejected, Refused, StateCorrupt
from keel.mesh import etcdconf
from keel.mesh.etcdconf import ENV_FILE, EtcdSettings, address_of_env
from keel.mesh.etcdconf.startpolicy import Allowed, StartView, judge_start
from keel.mesh.etcdmsg import ClusterRecord, savereceived
from keel.mesh.etcdmsg.verifygrants import read_record
from keel.mesh.etcdpki import Credential, bundle, encode_credential
from keel.mesh.etcdpki.chain import check_credential
from keel.mesh.etcdpki.profile import Kind
from keel.mesh.etcdstate import Cluster, Lived, RecordState, Stage, files, matches
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.ports import Deadline, Host, UnitState
from keel.ports.etcd import DataState, EtcdAt, EtcdMember
from keel.publicrecord import StateRecord
from keel.spec import etcdoverrides
from keel.types import Secret
from keel.unitnames import ETCD_UNIT

ADDRESS_SECONDS = 60.0
POLL_SECONDS = 0.25
LIST_SECONDS = 6.0
"""As long as a first connection may take over a bad link."""


class PeerChecks(Protocol):
    """What has to be asked of the other members before a start."""

    def leaders(self, members: Sequence[IPv6Address]) -> tuple[IPv6Address, ...]:
        """Which of these (this node left out) have an etcd that ever saw a leader."""

    def highest_lived(self, *, patient: bool) -> int | None:
        """The highest `lived` of this node that a peer holds, asked once or, `patient`, for up to
        60 s; None when nobody said."""


class Loaded(StateRecord, frozen=True, kw_only=True):
    """/run/keel/etcd-loaded.json: which settings the running etcd loaded, and in which life."""

    settings: str
    invocation: str


def guard(
    host: Host,
    questions: PeerChecks,
    *,
    invocation: str,
    environment: Mapping[str, str] | None = None,
    address_seconds: float = ADDRESS_SECONDS,
) -> Allowed:
    """Let etcd start, or raise Refused. Waits up to a minute for the address; run again after a
    kill anywhere it comes to the same end. `environment`: what systemd starts it with."""
    view, env = _observe(host), host.overlay.laid(ENV_FILE)
    foreign = etcdoverrides.foreign(environment or {}, env.reveal() if env else b"")
    unit = host.units.state(ETCD_UNIT) if foreign is None else None
    view = replace(view, foreign=foreign if unit is None else etcdoverrides.foreign_runs(unit.runs))
    if view.cluster.stage is not Stage.IDLE and view.foreign is None:  # else it says no anyway
        _wait_for_address(host, view.address, address_seconds)
    view = replace(view, address_present=host.overlay.address_usable(view.address))
    allowed = judge_start(_asked(host, view, questions), host.clock.now())
    if allowed.marker is not None:
        host.files.make_dir(host.paths.etcd_marker.parent, mode=0o700, owner="etcd")
        host.files.write(host.paths.etcd_marker, codec.dumps(allowed.marker))
    begins = view.data is not DataState.PRESENT  # else etcd reads no initial state
    wanted = files_to_install(State(host), view.address, allowed.state if begins else None)
    if wanted:  # the record may be lost; systemd reads etcd.env after this guard has ended
        host.overlay.lay(wanted)
    if not invocation or (unit is not None and unit.main_pid):
        return allowed  # ahead, or by hand: what runs loaded what the guard of its own life told
    host.files.make_dir(host.paths.run)
    host.files.write(host.paths.etcd_loaded, loading(host, invocation))
    return allowed


def refuse_next_start(host: Host) -> None:
    """Refused or StateCorrupt by whatever on this node would keep etcd from starting again, before
    somebody stops one that runs. Asks nobody."""
    view = _observe(host)
    view = replace(
        view,
        foreign=etcdoverrides.foreign_runs(host.units.state(ETCD_UNIT).runs),
        address_present=host.overlay.address_usable(view.address),
    )
    judge_start(view, host.clock.now())


def loading(host: Host, invocation: str) -> bytes:
    """What etcd loads that is let start now: etcd-loaded.json, which its own guard alone writes."""
    return codec.dumps(Loaded(settings=_settings(host), invocation=invocation))


def awaits(
    at: EtcdAt, leaders: Sequence[IPv6Address], record: ClusterRecord, me: IPv6Address
) -> bool:
    """Whether one of these serves the record's cluster, with exactly the record's members, and
    lists this node as one that never started."""
    listed = {one.address: one for one in _listed(at, leaders, record)}
    # the parties of a bootstrap have their names in the list from the first; only a start adds URLs
    never_started = me in listed and not listed[me].client_urls
    return never_started and set(listed) == set(record.members)


def begun(host: Host, cluster: Cluster) -> bool:
    """Whether etcd was let start in this place before: by the marker beside its data, or, when that
    is gone as well, in this boot."""
    marker = files.read_marker(host)
    return matches(marker, cluster) or host.files.exists(host.paths.etcd_loaded)


def served(at: EtcdAt, record: ClusterRecord, me: IPv6Address) -> bool:
    """Whether the first other member of the record's cluster that answers lists this node as one
    that has started."""
    listed = _listed(at, [one for one in record.members if one != me], record)
    return any(one.address == me and one.client_urls for one in listed)


def _listed(
    at: EtcdAt, members: Iterable[IPv6Address], record: ClusterRecord
) -> tuple[EtcdMember, ...]:
    """The list of the record's cluster by the first of these that serves it; nobody's word is
    empty."""
    for member in members:
        try:
            found = at(member).look(timeout_seconds=LIST_SECONDS)
        except EtcdError:
            continue
        if found.members is not None and found.cluster_id == record.cluster_id:
            return found.members
    return ()


def let_start(host: Host, seen: UnitState) -> bool:
    """Whether the etcd that runs, as it was seen just now, was let start by keel's guard: what it
    told is of this life of the unit. True as well while none runs."""
    if not seen.main_pid:
        return True
    loaded = _loaded(host)
    if loaded is not None and loaded.invocation == seen.invocation_id:
        return True
    # between the look and the reading another life may have begun
    return host.units.state(ETCD_UNIT).invocation_id != seen.invocation_id


def restart_due(host: Host, *, written_anew: bool = False) -> bool:
    """Whether etcd runs with other settings than it would be started with now, or once they are
    `written_anew`. Nothing of keel's restarts it for that: one member at a time is the operator's
    to do."""
    loaded = _loaded(host)
    if loaded is None or host.units.state(ETCD_UNIT).active != "active":
        return False
    return written_anew or loaded.settings != _settings(host)


def allowed_start(host: Host) -> str:
    """The invocation of etcd.service that was let start last in this boot; "" when nobody knows."""
    loaded = _loaded(host)
    return "" if loaded is None else loaded.invocation


def _loaded(host: Host) -> Loaded | None:
    """What the last guard of this boot told; None when none told anything."""
    return store.load_hint(host, Loaded, host.paths.etcd_loaded)


def _asked(host: Host, view: StartView, questions: PeerChecks) -> StartView:
    """The same with what the peers, and this node's roster, say where the judgement hangs on it."""
    record, starts = view.record, view.cluster.stage is Stage.STARTING
    if view.data is DataState.PRESENT:  # it may be an old copy, or of a cluster that ended
        node = store.load(host)
        if node is not None and node.is_removed:
            return replace(view, removed=True)
        # a cluster begins anew with its data, whatever this disk forgot; the others may be gone
        alone = starts and record is not None and record.members == (view.address,)
        lived = questions.highest_lived(patient=not alone)
        return replace(view, lived_elsewhere=None if alone else lived)
    if record is None or not starts:
        return view
    if record.state is RecordState.NEW:
        leaders = questions.leaders([one for one in record.members if one != view.address])
        awaited = awaits(host.etcd_at, leaders, record, view.address)
        return replace(view, leaders=leaders, awaited=awaited)
    # The place may have been taken before, and the data lost since: over an empty directory etcd
    # would panic, again and again. The first start waits for nobody.
    if begun(host, view.cluster):
        return replace(view, served=served(host.etcd_at, record, view.address))
    return view


def _settings(host: Host) -> str:
    """A hash of the unit's drop-ins and the environment, without what only a first start reads."""
    env = host.overlay.laid(ENV_FILE)
    lines = b"" if env is None else env.reveal()
    parts = (
        host.files.read(host.paths.etcd_condition) or b"",
        host.files.read(host.paths.etcd_drop_in) or b"",
        *(line for line in lines.splitlines() if not line.startswith(b"ETCD_INITIAL_")),
    )
    return hashlib.sha256(b"".join(hashlib.sha256(part).digest() for part in parts)).hexdigest()


def _wait_for_address(host: Host, address: IPv6Address, seconds: float) -> None:
    deadline = Deadline.after(host.clock, seconds)
    while not host.overlay.address_usable(address) and not deadline.passed(host.clock):
        host.clock.sleep(POLL_SECONDS)


def _observe(host: Host) -> StartView:
    """All but what the peers say. An etcd.env that names no address is as good as none."""
    env = host.overlay.laid(ENV_FILE)
    address = address_of_env(env.reveal()) if env is not None else None
    if env is None or address is None:
        raise Refused(
            "start-not-laid",
            "there is no etcd.env of keel's under /etc/etcd/keel",
            "run `keel spec apply`; etcd is started again by itself",
        )
    roots, leaves = files.load_roots(host), files.load_leaves(host)
    if not roots or leaves is None or State(host).crl is None:
        raise Refused(
            "start-no-trust",
            "this node lacks its certificate for the cluster, or the roots or the CRL beside it",
            "run `keel mesh etcd tend`, which gets what is missing",
        )
    cluster = files.load_cluster(host)
    lived = codec.read_state(Lived, host.paths.lived, host.files.read(host.paths.lived)) or Lived()
    return StartView(
        address=address,
        address_present=False,
        cluster=cluster,
        record=_record(host, cluster, roots),
        roots=roots,
        own=leaves.member,
        data=host.overlay.data_state(),
        marker=files.read_marker(host),
        lived=lived.counter,
    )


def _record(
    host: Host, cluster: Cluster, roots: tuple[x509.Certificate, ...]
) -> ClusterRecord | None:
    """The record of the cluster's formation; one of another formation is as good as none."""
    raw = host.files.read(host.paths.etcd_record)
    if raw is None:
        return None
    try:
        record = read_record(raw, roots)
    except Refused as error:
        if savereceived.is_of_old_root(raw, roots):
            return None
        raise StateCorrupt(host.paths.etcd_record, error.summary()) from error
    return record if record.formation == cluster.formation else None


def files_to_install(
    state: State, address: IPv6Address, initial: RecordState | None = None
) -> dict[str, Secret]:
    """Exactly what belongs under /etc/etcd/keel; nothing before a record was taken. `initial`: the
    cluster's state, where this start knows better than the record."""
    record, leaves = savereceived.current_record(state), state.leaves
    cluster = state.cluster
    if record is None or leaves is None or cluster.stage is Stage.IDLE:
        return {}
    crl = state.crl.der if state.crl else files.load_crl(state.host)  # raises if it is damaged
    settings = EtcdSettings(
        address=address,
        members=record.members,
        state=initial or (RecordState.EXISTING if cluster.stage is Stage.FORMED else record.state),
        token=record.token,
    )
    return {
        etcdconf.MEMBER_FILE: encode_credential(leaves.member),
        etcdconf.SERVER_FILE: encode_credential(_of_client_port(state, address) or leaves.member),
        etcdconf.TRUST_FILE: Secret(bundle.encode_bundle(state.roots) if state.roots else b""),
        etcdconf.CRL_FILE: Secret(crl or b""),
        etcdconf.ENV_FILE: Secret(etcdconf.render_env(settings)),
    }


def _of_client_port(state: State, address: IPv6Address) -> Credential | None:
    """What the root signed for it; None when there is none, or when it ended while the signer was
    away: the member's own leaf does as well."""
    held, roots, now = state.server, state.roots, state.host.clock.now()
    try:
        if held is not None:
            check_credential(held[1], roots, kind=Kind.SERVER, now=now, address=address)
    except PkiRejected:
        return None
    return held[1] if held else None
