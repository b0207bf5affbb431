"""etcd's environment file and drop-in, byte for byte."""

import re
from ipaddress import IPv6Address, IPv6Network
from pathlib import Path

import pytest

from keel.mesh.etcd_ids import cluster_token
from keel.mesh.etcdconf import EtcdSettings, render_drop_in, render_env
from keel.mesh.etcdstate import RecordState
from keel.values.types import FormationId, MeshId

GOLDEN = Path(__file__).parent / "golden" / "etcd"
A, B, C = (IPv6Address(f"fd12:3456:789a::{n}:1") for n in ("a", "b", "c"))
TOKEN = cluster_token(MeshId("00112233445566778899aabbccddeeff"), FormationId("0123456789abcdef"))


def settings(*, address=A, state=RecordState.NEW, **more):
    return EtcdSettings(address=address, members=(C, A, B), state=state, token=TOKEN, **more)


def variables(env):
    lines = [line for line in env.decode().splitlines() if not line.startswith("#")]
    return dict(line.split("=", 1) for line in lines)  # type: ignore[misc]  # two items each


def test_the_environment_of_a_bootstrap_is_the_golden_one():
    assert render_env(settings()) == (GOLDEN / "etcd.env").read_bytes()


def test_the_drop_in_is_the_golden_one():
    made = render_drop_in(IPv6Network("fd12:3456:789a::/64"))
    assert made == (GOLDEN / "50-keel.conf").read_bytes()


def test_members_differ_only_in_their_own_name_and_address():
    mine, other = variables(render_env(settings())), variables(render_env(settings(address=B)))
    assert {name for name in mine if mine[name] != other[name]} == {
        "ETCD_NAME",
        "ETCD_LISTEN_PEER_URLS",
        "ETCD_LISTEN_CLIENT_URLS",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS",
        "ETCD_ADVERTISE_CLIENT_URLS",
    }


def test_the_spec_may_ask_for_a_larger_quota():
    env = render_env(settings(quota_bytes=1 << 30))
    assert variables(env)["ETCD_QUOTA_BACKEND_BYTES"] == "1073741824"


def test_the_default_quota_overrides_one_from_systemctl_edit():
    """systemd reads an EnvironmentFile= after every Environment=."""
    assert variables(render_env(settings()))["ETCD_QUOTA_BACKEND_BYTES"] == "268435456"
    assert b"QUOTA" not in render_drop_in(IPv6Network("fd12::/64"))


def test_no_value_needs_quoting_by_systemd():
    for name, value in variables(render_env(settings())).items():
        assert re.fullmatch(r"ETCD_[A-Z_]+", name)
        assert not set(value) & set("\"'\\ \t$#;"), name


@pytest.mark.parametrize("state", list(RecordState))
def test_the_initial_state_is_written(state):
    assert f"\nETCD_INITIAL_CLUSTER_STATE={state}\n".encode() in render_env(settings(state=state))
