"""Renders etcd.env, the EnvironmentFile with etcd's settings.

The long heartbeat and election timeout keep the leader stable over slow links that lose packets.
etcd keeps only CATCH_UP_ENTRIES writes in memory, because more writes of 50 kB would exhaust a
machine with 512 MB.

Invariants:
* All settings are environment variables. etcd does not start if a flag repeats a variable.
* These are never set: --listen-client-http-urls (gRPC would skip the CRL),
  --client-cert-allowed-hostname (it breaks the JSON gateway), cipher suites (etcd rejects them with
  TLS 1.3), and a wildcard address.
  The CRL, fixed in 3.5.32: https://github.com/etcd-io/etcd/pull/22021
  The gateway, seen in 3.5.16: https://github.com/etcd-io/etcd/issues/15755
* The heartbeat and the TLS settings are the same on every member. So members with different
  election timeouts work together.
* No value contains a character that systemd would unquote. So etcd reads what keel wrote.
* (C1) Both checks for corruption are on, in exactly one form. etcd 3.5 knows only the experimental
  variables, and 3.7 only the feature gates. 3.6 does not start with both forms. It gets the
  variables, which leaves ETCD_FEATURE_GATES to the operator.
"""

import re
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcd_ids import CLIENT_PORT, METRICS_PORT, client_url, member_name, peer_url
from keel.mesh.etcdstate import RecordState
from keel.ports.etcd import address_of_url
from keel.spec.etcd_overrides import GATES, OWN_GATES_VALUE, QUOTA, SLOW_REQUEST
from keel.spec.model import DEFAULT_ELECTION_MS, MIN_ELECTION_MS, Etcd, Switch
from keel.values.types import LOCALHOST, parse_version

QUOTA_DEFAULT_BYTES = 256 * 1024 * 1024
"""The quota is small, because a new member copies the whole database, often over a bad link."""

CATCH_UP_ENTRIES = 3000
"""etcd keeps at least this many writes in memory. A member that has missed more of them must copy
the whole database. The number covers a cut of two minutes at 20 writes a second."""
SNAPSHOT_ENTRIES = 500
"""etcd drops the older writes from its memory after this many new ones."""

SLOW_REQUEST_TIME = "3s"
"""etcd logs a request that takes longer. Its default of 100 ms is below a slow link's round trip,
and a read that meets lost packets on such a link takes up to 2 s."""

HEARTBEAT_MS = 300
FIRST_WITH_GATES_ONLY = (3, 7)
IPV4_LISTENER = f"127.0.0.1:{CLIENT_PORT}"

DATA_DIR = "/var/lib/keel-etcd/data"
LAID_DIR = "/etc/etcd/keel"

MEMBER_FILE = "member.pem"
SERVER_FILE = "server.pem"
"""The certificate of the client port. It is a copy of member.pem while no valid one exists."""
TRUST_FILE = "trust.pem"
CRL_FILE = "crl.der"


_STATE = "ETCD_INITIAL_CLUSTER_STATE"
_ELECTION = "ETCD_ELECTION_TIMEOUT"
_CLIENT_URLS = "ETCD_LISTEN_CLIENT_URLS"
_OWN_URL = "ETCD_INITIAL_ADVERTISE_PEER_URLS"


class EtcdSettings(Struct, frozen=True, kw_only=True):
    """The settings of etcd that differ between members, or between starts.

    Attributes:
        address: The member's address in the mesh. etcd's name and URLs are derived from it.
        members: The addresses of all members of the cluster, including `address`.
        state: Whether a start without data creates a cluster or joins an existing cluster.
        token: etcd's initial cluster token, from the cluster record.
        quota_bytes: The maximum size of etcd's database.
        election_ms: The time without a heartbeat after which the member starts an election.
        ipv4_loopback: Whether etcd also serves clients on 127.0.0.1.
        feature_gates: Whether feature gates enable the checks for corruption, as etcd 3.7 needs.
    """

    address: IPv6Address
    members: tuple[IPv6Address, ...]
    state: RecordState
    token: str
    quota_bytes: int = QUOTA_DEFAULT_BYTES
    election_ms: int = DEFAULT_ELECTION_MS
    ipv4_loopback: bool = False
    feature_gates: bool = False


def render_env(settings: EtcdSettings) -> bytes:
    """Return the content of etcd.env for a member with these settings."""
    address = settings.address
    client_urls = [client_url(address), client_url(LOCALHOST)]
    if settings.ipv4_loopback:
        client_urls.append(f"https://{IPV4_LISTENER}")
    variables = {
        "ETCD_NAME": member_name(address),
        "ETCD_DATA_DIR": DATA_DIR,
        "ETCD_LISTEN_PEER_URLS": peer_url(address),
        _CLIENT_URLS: ",".join(client_urls),
        "ETCD_LISTEN_METRICS_URLS": f"http://[{LOCALHOST}]:{METRICS_PORT}",
        _OWN_URL: peer_url(address),
        "ETCD_ADVERTISE_CLIENT_URLS": client_url(address),
        "ETCD_INITIAL_CLUSTER": ",".join(
            f"{member_name(member)}={peer_url(member)}" for member in sorted(settings.members)
        ),
        _STATE: settings.state.value,
        "ETCD_INITIAL_CLUSTER_TOKEN": settings.token,
        **_tls(),
        "ETCD_HEARTBEAT_INTERVAL": str(HEARTBEAT_MS),
        _ELECTION: str(settings.election_ms),
        QUOTA: str(settings.quota_bytes),
        "ETCD_PRE_VOTE": "true",
        "ETCD_STRICT_RECONFIG_CHECK": "true",
        **_corruption_checks(settings),
        "ETCD_AUTO_COMPACTION_MODE": "periodic",
        "ETCD_AUTO_COMPACTION_RETENTION": "1h",
        **_log_in_memory(settings),
        "ETCD_ENABLE_GRPC_GATEWAY": "true",  # keel's client uses the JSON gateway
    }
    if settings.feature_gates:  # The drop-in has this setting under its name in earlier series.
        variables[SLOW_REQUEST] = SLOW_REQUEST_TIME
    lines = ["# Written by keel from its state; a change here lasts until the next apply."]
    lines += [f"{name}={value}" for name, value in variables.items()]
    return ("\n".join(lines) + "\n").encode()


def address_of_env(env: bytes) -> IPv6Address | None:
    """Return the member's address in the content of an etcd.env, or None if it has none."""
    return address_of_url(_value(env, _OWN_URL))


def options_of_env(env: bytes) -> Etcd:
    """Return the spec's options as an etcd.env has them. A damaged value gives the default."""
    text = _value(env, _ELECTION)
    election_ms = int(text) if re.fullmatch("[0-9]{4}", text) else 0
    if not MIN_ELECTION_MS <= election_ms <= DEFAULT_ELECTION_MS:
        election_ms = DEFAULT_ELECTION_MS
    has_ipv4 = f"https://{IPV4_LISTENER}" in _value(env, _CLIENT_URLS).split(",")
    return Etcd(election_ms=election_ms, ipv4_loopback=Switch.ON if has_ipv4 else Switch.OFF)


def quota_of_env(env: bytes) -> int | None:
    return parse_quota(_value(env, QUOTA))


def parse_quota(text: str) -> int | None:
    """Return the quota in MB, or None if the number of bytes is missing or damaged."""
    return int(text) >> 20 if re.fullmatch("[0-9]{1,19}", text) else None


def needs_feature_gates(etcd_version: str | None, env: bytes) -> bool:
    """Choose the form of the checks for corruption (C1). Without a version, `env` decides."""
    if version := parse_version(etcd_version or ""):
        return version >= FIRST_WITH_GATES_ONLY
    return bool(_value(env, GATES))


def _corruption_checks(settings: EtcdSettings) -> dict[str, str]:
    if settings.feature_gates:
        return {GATES: OWN_GATES_VALUE}
    return {
        "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true",
        "ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED": "true",
    }


def _log_in_memory(settings: EtcdSettings) -> dict[str, str]:
    """The series that needs feature gates has no experimental variables (C1)."""
    prefix = "ETCD" if settings.feature_gates else "ETCD_EXPERIMENTAL"
    return {
        "ETCD_SNAPSHOT_COUNT": str(SNAPSHOT_ENTRIES),
        f"{prefix}_SNAPSHOT_CATCHUP_ENTRIES": str(CATCH_UP_ENTRIES),
    }


def _value(env: bytes, name: str) -> str:
    match = re.search(rf"(?m)^{name}=(.*)$", env.decode(errors="replace"))
    return match[1] if match else ""


def _tls() -> dict[str, str]:
    variables = {"ETCD_TLS_MIN_VERSION": "TLS1.3"}
    for side, crl, credential in (
        ("ETCD", "ETCD_CLIENT_CRL_FILE", SERVER_FILE),
        ("ETCD_PEER", "ETCD_PEER_CRL_FILE", MEMBER_FILE),
    ):
        variables |= {
            # The chain and the key are in one file, so that one rename replaces both.
            f"{side}_CERT_FILE": f"{LAID_DIR}/{credential}",
            f"{side}_KEY_FILE": f"{LAID_DIR}/{credential}",
            f"{side}_TRUSTED_CA_FILE": f"{LAID_DIR}/{TRUST_FILE}",
            f"{side}_CLIENT_CERT_AUTH": "true",
            crl: f"{LAID_DIR}/{CRL_FILE}",
        }
    # The gateway connects to etcd as a client, and the server certificate is not valid for that.
    for part in ("CERT", "KEY"):
        variables[f"ETCD_CLIENT_{part}_FILE"] = f"{LAID_DIR}/{MEMBER_FILE}"
    # Every member certificate names ::1. This closes the peer port to certificates without a SAN.
    return variables | {"ETCD_PEER_CERT_ALLOWED_HOSTNAME": LOCALHOST.compressed}
