"""The start guard (ExecStartPre): gathers what startpolicy judges, then installs etcd's files."""

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from ipaddress import IPv6Address

from msgspec import Struct

from keel import codec
from keel.errors import EtcdError, PkiRejected, Refused, StateCorrupt
from keel.mesh import etcdconf
from keel.mesh.etcd.local import machine_check, status as local_status
from keel.mesh.etcd.local.start_policy import Allowed, StartView, judge_start
from keel.mesh.etcdconf import ENV_FILE, EtcdSettings, address_of_env
from keel.mesh.etcdmsg import ClusterRecord, savereceived, verifygrants
from keel.mesh.etcdpki import Credential, bundle, chain, encode_credential
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import Cluster, RecordState, Stage, files, matches
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.ports import Host, UnitState, attempts
from keel.ports.etcd import EtcdAt, EtcdMember
from keel.ports.local_etcd import DataState
from keel.record_types import StateRecord, replace
from keel.spec import etcd_overrides
from keel.types import Secret
from keel.unit_names import ETCD_UNIT


class PeerChecks(Struct, frozen=True, kw_only=True):
    """What has to be asked of the other members before a start."""

    leaders: Callable[[Sequence[IPv6Address]], tuple[IPv6Address, ...]]
    """Those of these members whose etcd ever had a leader."""
    remembered_age: Callable[..., int | None]
    """The highest age of this node's disk that a peer remembers; None if no peer answers.
    `patient=True`: keep asking for a minute."""


class Loaded(StateRecord, frozen=True, kw_only=True):
    """/run/keel/etcd-loaded.json: the hash of the settings that a run of etcd.service loaded."""

    settings: str
    invocation: str


def guard(
    host: Host,
    peers: PeerChecks,
    *,
    invocation: str,
    environment: Mapping[str, str] | None = None,
    address_seconds: float = 60.0,
) -> Allowed:
    """Let etcd start, or raise Refused. `environment` is what systemd starts it with."""
    view, env = _observe(host), host.overlay.laid(ENV_FILE)
    foreign = etcd_overrides.find_override(environment or {}, env.reveal() if env else b"")
    unit = host.units.state(ETCD_UNIT) if foreign is None else None
    view = replace(
        view, foreign=foreign if unit is None else etcd_overrides.find_unit_override(unit.runs)
    )
    if view.cluster.stage is not Stage.IDLE and view.foreign is None:  # else refused anyway
        for _ in attempts(host.clock, address_seconds, pause=0.25):
            if view.address_present or host.overlay.address_usable(view.address):
                view = replace(view, address_present=True)
                break
    allowed = judge_start(_ask_peers(host, view, peers), host.clock.now())
    if allowed.marker is not None:
        host.files.make_dir(host.paths.etcd_marker.parent, mode=0o700, owner="etcd")
        host.save(host.paths.etcd_marker, allowed.marker)
    is_empty = view.data is not DataState.PRESENT  # else etcd reads no initial state
    wanted = files_to_install(State(host), view.address, allowed.state if is_empty else None)
    if not wanted and env:  # the record is lost, but etcd must not run without its CRL
        wanted = _tls_files(State(host), view.address) | {ENV_FILE: env}
    host.overlay.lay(wanted)  # systemd reads etcd.env after this guard has ended
    if not invocation or (unit is not None and unit.main_pid):
        return allowed  # run ahead of the start or by hand: no etcd loads these settings now
    host.files.make_dir(host.paths.run)
    host.files.write(host.paths.etcd_loaded, encode_loaded(host, invocation))
    return allowed


def refuse_next_start(host: Host) -> None:
    """Raise whatever on this node would keep a stopped etcd from starting. Asks no other member."""
    foreign = etcd_overrides.find_unit_override(host.units.state(ETCD_UNIT).runs)
    judge_start(replace(_observe(host), foreign=foreign), host.clock.now())


def encode_loaded(host: Host, invocation: str) -> bytes:
    """The content of etcd-loaded.json for a start with the settings that are installed now."""
    return codec.dumps(Loaded(settings=_settings_hash(host), invocation=invocation))


def is_awaited(
    at: EtcdAt, leaders: Sequence[IPv6Address], record: ClusterRecord, me: IPv6Address
) -> bool:
    """Whether the running cluster has exactly the record's members, and `me` has never started."""
    listed = {member.address: member for member in _read_members(at, leaders, record)}
    # a bootstrap's members are listed by name from the beginning; only a start adds client URLs
    never_started = me in listed and not listed[me].client_urls
    return never_started and set(listed) == set(record.members)


def started_before(host: Host, cluster: Cluster) -> bool:
    """By the data marker or, if that was lost with the data, by a start in this boot."""
    marker = files.load_marker(host)
    return matches(marker, cluster) or host.files.exists(host.paths.etcd_loaded)


def served_before(at: EtcdAt, record: ClusterRecord, me: IPv6Address) -> bool:
    """Whether the record's cluster lists `me` as a member that has started."""
    listed = _read_members(at, [member for member in record.members if member != me], record)
    return any(member.address == me and member.client_urls for member in listed)


def _read_members(
    at: EtcdAt, members: Iterable[IPv6Address], record: ClusterRecord
) -> tuple[EtcdMember, ...]:
    """The member list from the first of `members` that serves the record's cluster, else ()."""
    for member in members:
        try:
            status = at(member).look(timeout_seconds=local_status.LIST_SECONDS)
        except EtcdError:
            continue
        if status.members is not None and status.cluster_id == record.cluster_id:
            return status.members
    return ()


def was_guarded(host: Host, unit: UnitState) -> bool:
    """Whether the running etcd passed the guard; True also when none runs."""
    if not unit.main_pid:
        return True
    loaded = loaded_settings(host)
    if loaded is not None and loaded.invocation == unit.invocation_id:
        return True
    # etcd may have restarted since `unit` was read
    return host.units.state(ETCD_UNIT).invocation_id != unit.invocation_id


def restart_due(host: Host, *, about_to_change: bool = False) -> bool:
    """Whether etcd runs with outdated settings; `about_to_change`: they are about to change."""
    loaded = loaded_settings(host)
    if loaded is None or host.units.state(ETCD_UNIT).active != "active":
        return False
    return about_to_change or loaded.settings != _settings_hash(host)


def loaded_settings(host: Host) -> Loaded | None:
    """Of the last start that the guard allowed in this boot."""
    return store.load_hint(host, Loaded, host.paths.etcd_loaded)


def _ask_peers(host: Host, view: StartView, peers: PeerChecks) -> StartView:
    """Complete the view, asking the peers only what this start depends on."""
    record, starts = view.record, view.cluster.stage is Stage.STARTING
    if view.data is DataState.PRESENT:  # it may be an old copy, or of a cluster that ended
        node = store.load(host)
        if node is not None and node.is_removed:
            return replace(view, removed=True)
        # A copy that is held back asks nobody: each question takes the tunnel from the original.
        if node is not None and (
            wait := machine_check.wait_before_start(host, node, is_cut_off=True)
        ):
            return replace(view, clone_check=wait)
        # after a reset this data counts however old the disk is, and the others may be gone
        alone = starts and record is not None and record.members == (view.address,)
        age = peers.remembered_age(patient=not alone)
        wait = machine_check.wait_before_start(host, node, is_cut_off=age is None) if node else None
        return replace(view, remembered_age=None if alone else age, clone_check=wait)
    if record is None or not starts:
        return view
    if record.state is RecordState.NEW:
        leaders = peers.leaders([member for member in record.members if member != view.address])
        awaited = is_awaited(host.etcd_at, leaders, record, view.address)
        return replace(view, leaders=leaders, awaited=awaited)
    # a member that has served and lost its data would panic at every start
    if started_before(host, view.cluster):
        return replace(view, served=served_before(host.etcd_at, record, view.address))
    return view


def _settings_hash(host: Host) -> str:
    """A hash of the unit's drop-ins and the environment, without what only a first start reads."""
    env = host.overlay.laid(ENV_FILE)
    lines = b"" if env is None else env.reveal()
    parts = (
        host.files.read(host.paths.etcd_condition) or b"",
        host.files.read(host.paths.etcd_drop_in) or b"",
        *(line for line in lines.splitlines() if not line.startswith(b"ETCD_INITIAL_")),
    )
    return hashlib.sha256(b"".join(hashlib.sha256(part).digest() for part in parts)).hexdigest()


def _observe(host: Host) -> StartView:
    """The view without the peers' answers."""
    env = host.overlay.laid(ENV_FILE)
    address = address_of_env(env.reveal()) if env is not None else None
    if env is None or address is None:
        raise Refused(
            "start-not-laid",
            "there is no etcd.env of keel's under /etc/etcd/keel",
            "run `keel spec apply`; etcd is started again by itself",
        )
    state = State(host)
    roots, leaves = state.roots, state.leaves
    if not roots or leaves is None or state.crl is None:
        raise Refused(
            "start-no-trust",
            "this node lacks its certificate for the cluster, or the roots or the CRL beside it",
            "run `keel mesh etcd tend`, which gets what is missing",
        )
    return StartView(
        address=address,
        address_present=host.overlay.address_usable(address),
        cluster=state.cluster,
        record=_load_record(state),
        roots=roots,
        own=leaves.member,
        data=host.overlay.data_state(),
        marker=files.load_marker(host),
        identity=host.overlay.data_identity(),
        disk_age=files.load_disk_age(host).counter,
    )


def _load_record(state: State) -> ClusterRecord | None:
    """The verified cluster record; None if it is of another formation or of an earlier root."""
    path = state.host.paths.etcd_record
    raw = state.host.files.read(path)
    if raw is None:
        return None
    try:
        record = verifygrants.read_record(raw, state.roots)
    except Refused as error:
        if savereceived.is_of_old_root(raw, state.roots):
            return None
        raise StateCorrupt(path, error.summary()) from error
    return record if record.formation == state.cluster.formation else None


def files_to_install(
    state: State, address: IPv6Address, initial: RecordState | None = None
) -> dict[str, Secret]:
    """The content of /etc/etcd/keel. `initial` overrides the record's initial cluster state."""
    record, leaves = savereceived.current_record(state), state.leaves
    cluster = state.cluster
    if record is None or leaves is None or cluster.stage is Stage.IDLE:
        return {}
    settings = EtcdSettings(
        address=address,
        members=record.members,
        state=initial or (RecordState.EXISTING if cluster.stage is Stage.FORMED else record.state),
        token=record.token,
    )
    return _tls_files(state, address) | {ENV_FILE: Secret(etcdconf.render_env(settings))}


def _tls_files(state: State, address: IPv6Address) -> dict[str, Secret]:
    leaves = state.leaves
    assert leaves is not None  # noqa: S101  # the callers have seen them
    crl = state.crl.der if state.crl else files.load_crl(state.host)  # raises if it is damaged
    return {
        etcdconf.MEMBER_FILE: encode_credential(leaves.member),
        etcdconf.SERVER_FILE: encode_credential(_valid_server(state, address) or leaves.member),
        etcdconf.TRUST_FILE: Secret(bundle.encode_bundle(state.roots) if state.roots else b""),
        etcdconf.CRL_FILE: Secret(crl or b""),
    }


def _valid_server(state: State, address: IPv6Address) -> Credential | None:
    """The client port's certificate, unless it has expired while the signer was away."""
    if state.server is None:
        return None
    credential, now = state.server[1], state.host.clock.now()
    try:
        chain.check_credential(
            credential, state.roots, kind=CertificateKind.SERVER, now=now, address=address
        )
    except PkiRejected:
        return None
    return credential
