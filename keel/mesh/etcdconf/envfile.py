"""Renders etcd.env, the EnvironmentFile with etcd's settings; docs/design.md has their reasons.

No value may contain a character that systemd would unquote. Never set a wildcard address,
--listen-client-http-urls (gRPC would skip the CRL), --client-cert-allowed-hostname (breaks the
gateway) or cipher suites (fatal with TLS 1.3 alone).
"""

import re
from ipaddress import IPv6Address

from keel.mesh.etcd.ids import METRICS_PORT, client_url, member_name, peer_url
from keel.mesh.etcdstate import RecordState
from keel.ports.etcd import address_of_url
from keel.record_types import public_record
from keel.types import LOCALHOST

QUOTA_DEFAULT_BYTES = 256 * 1024 * 1024  # a snapshot travels at 43 KB/s to 0.75 MB/s on a bad link

DATA_DIR = "/var/lib/keel-etcd/data"
LAID_DIR = "/etc/etcd/keel"

MEMBER_FILE = "member.pem"
SERVER_FILE = "server.pem"
"""The client port's certificate; a copy of member.pem until the root has signed one."""
TRUST_FILE = "trust.pem"
CRL_FILE = "crl.der"


_STATE = "ETCD_INITIAL_CLUSTER_STATE"
_OWN_URL = "ETCD_INITIAL_ADVERTISE_PEER_URLS"


@public_record
class EtcdSettings:
    """What differs between members and starts. `members` are those of the cluster record."""

    address: IPv6Address
    members: tuple[IPv6Address, ...]
    state: RecordState
    token: str
    quota_bytes: int = QUOTA_DEFAULT_BYTES


def render_env(settings: EtcdSettings) -> bytes:
    address = settings.address
    variables = {
        "ETCD_NAME": member_name(address),
        "ETCD_DATA_DIR": DATA_DIR,
        "ETCD_LISTEN_PEER_URLS": peer_url(address),
        "ETCD_LISTEN_CLIENT_URLS": f"{client_url(address)},{client_url(LOCALHOST)}",
        "ETCD_LISTEN_METRICS_URLS": f"http://[{LOCALHOST}]:{METRICS_PORT}",
        _OWN_URL: peer_url(address),
        "ETCD_ADVERTISE_CLIENT_URLS": client_url(address),
        "ETCD_INITIAL_CLUSTER": ",".join(
            f"{member_name(member)}={peer_url(member)}" for member in sorted(settings.members)
        ),
        _STATE: settings.state.value,
        "ETCD_INITIAL_CLUSTER_TOKEN": settings.token,
        **_tls(),
        # stable at 250 ms and 2 % loss; the same on every member
        "ETCD_HEARTBEAT_INTERVAL": "300",
        "ETCD_ELECTION_TIMEOUT": "5000",
        "ETCD_PRE_VOTE": "true",
        "ETCD_STRICT_RECONFIG_CHECK": "true",
        "ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK": "true",
        "ETCD_EXPERIMENTAL_COMPACT_HASH_CHECK_ENABLED": "true",
        "ETCD_AUTO_COMPACTION_MODE": "periodic",
        "ETCD_AUTO_COMPACTION_RETENTION": "1h",
        "ETCD_SNAPSHOT_COUNT": "10000",
        "ETCD_ENABLE_GRPC_GATEWAY": "true",  # keel's client uses it
    }
    # the default is in the drop-in, where `systemctl edit etcd` can override it
    if settings.quota_bytes != QUOTA_DEFAULT_BYTES:
        variables["ETCD_QUOTA_BACKEND_BYTES"] = str(settings.quota_bytes)
    lines = ["# Written by keel from its state; a change here lasts until the next apply."]
    lines += [f"{name}={value}" for name, value in variables.items()]
    return ("\n".join(lines) + "\n").encode()


def state_of_env(env: bytes) -> RecordState | None:
    """The initial cluster state in an etcd.env; None when it is missing or invalid."""
    value = _value(env, _STATE)
    return RecordState(value) if value in tuple(RecordState) else None


def with_state(env: bytes, state: RecordState) -> bytes:
    return re.sub(rf"(?m)^{_STATE}=.*$", f"{_STATE}={state}", env.decode()).encode()


def address_of_env(env: bytes) -> IPv6Address | None:
    """The address of the member that an etcd.env was rendered for."""
    return address_of_url(_value(env, _OWN_URL))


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
            # chain and key in one file: a single rename replaces both
            f"{side}_CERT_FILE": f"{LAID_DIR}/{credential}",
            f"{side}_KEY_FILE": f"{LAID_DIR}/{credential}",
            f"{side}_TRUSTED_CA_FILE": f"{LAID_DIR}/{TRUST_FILE}",
            f"{side}_CLIENT_CERT_AUTH": "true",
            crl: f"{LAID_DIR}/{CRL_FILE}",
        }
    # the gateway dials etcd itself, and the client port's certificate is not valid for a client
    for part in ("CERT", "KEY"):
        variables[f"ETCD_CLIENT_{part}_FILE"] = f"{LAID_DIR}/{MEMBER_FILE}"
    # every member's leaf has ::1; this shuts the peer port to certificates without a SAN
    return variables | {"ETCD_PEER_CERT_ALLOWED_HOSTNAME": LOCALHOST.compressed}
