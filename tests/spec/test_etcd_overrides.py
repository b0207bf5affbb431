"""The added settings with which keel refuses to start etcd."""

from pathlib import Path

import pytest

from keel.mesh.etcdconf import EtcdSettings, render_env
from keel.mesh.etcdstate import RecordState
from keel.ports import UnitRuns
from keel.spec import unit_syntax
from keel.spec.etcd_overrides import (
    HARM,
    find_change,
    find_harmful_setting,
    find_override,
    limits_slow_requests,
    without_effect,
)
from keel.values.record_types import replace
from tests.etcdstate import make

ENV = render_env(
    EtcdSettings(
        address=make.address("c"),
        members=(make.address("c"),),
        state=RecordState.EXISTING,
        token="t",
    )
)
OWN = dict(line.split("=", 1) for line in ENV.decode().splitlines()[1:])
HARMLESS = [
    line
    for line in Path(__file__).with_name("harmless-etcd-settings.txt").read_text().splitlines()
    if not line.startswith("#")
]


@pytest.mark.parametrize(
    "added",
    [
        {},
        {"ETCD_LOG_LEVEL": "debug", "GOGC": "50"},
        {"ETCD_FORCE_NEW_CLUSTER": "false", "ETCD_WAL_DIR": ""},
        {"ETCD_INITIAL_CLUSTER_STATE": "new"},
        {"ETCD_QUOTA_BACKEND_BYTES": "4194304"},
        {"ETCD_CERT_FILE": "/elsewhere", "ETCD_PEER_KEY_FILE": "/elsewhere"},
        {"DAEMON_ARGS": ""},
        {"DAEMON_ARGS": "--log-level=debug --force-new-cluster=false"},
    ],
    ids=[
        "nothing",
        "a log level",
        "off",
        "a bootstrap's state",
        "a quota",
        "certificates",
        "no arguments",
        "harmless arguments",
    ],
)
def test_harmless_additions_are_allowed(added):
    assert find_override({**OWN, **added}, ENV) is None


def test_an_environment_without_etcd_variables_is_accepted():
    assert find_override({"PATH": "/usr/bin"}, ENV) is None


@pytest.mark.parametrize("name", HARM)
def test_a_harmful_setting_is_named_with_its_effect(name):
    assert find_harmful_setting({**OWN, name: "true"}) == f"{name}, which {HARM[name]}"


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ETCD_ENABLE_V2", "true"),
        ("ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION", "1"),
        ("ETCD_TLS_MAX_VERSION", "TLS1.2"),
        ("ETCD_QUOTA_BACKEND_BYTES", "2G"),
        ("ETCD_DISCOVERY_SRV", "example.org"),
        ("ETCD_FEATURE_GATES", "LeaseCheckpoint=true,InitialCorruptCheck=false"),
        ("ETCD_WAL_DIR", "off"),  # a directory of that name
    ],
)
def test_a_harmful_value_is_refused_as_a_variable_and_as_a_flag(name, value):
    flag = "--" + name.removeprefix("ETCD_").lower().replace("_", "-")
    assert name in find_override({**OWN, name: value}, ENV)
    for arguments in (f"{flag}={value}", f"{flag} {value}", f'"{flag}={value}"'):
        assert name in find_override({**OWN, "DAEMON_ARGS": arguments}, ENV)


@pytest.mark.parametrize(
    "added",
    [
        {"ETCD_ENABLE_V2": "False", "ETCD_UNSAFE_NO_FSYNC": "f", "ETCD_PROXY": "off"},
        {"ETCD_TLS_MAX_VERSION": "TLS1.3", "ETCD_FEATURE_GATES": "LeaseCheckpoint=true"},
        {"DAEMON_ARGS": "--proxy off --tls-max-version TLS1.3 --log-level debug"},
        {"ETCD_UNSUPPORTED_ARCH": "riscv64", "ETCD_UNKNOWN_TO_ETCD": "true"},
        dict.fromkeys(HARMLESS, "1"),
    ],
    ids=["off", "harmless values", "values as words", "no setting of etcd's", "all harmless ones"],
)
def test_a_harmless_value_passes(added):
    assert find_override({**OWN, **added}, ENV) is None


def test_a_flag_for_one_of_keel_s_settings_is_named():
    found = find_override({**OWN, "DAEMON_ARGS": "--snapshot-count 5"}, ENV)
    assert found.startswith("a flag for ETCD_SNAPSHOT_COUNT")


@pytest.mark.parametrize(
    "words", ["--force-new-cluster", "-x --force-new-cluster=true", "--force-new-cluster false"]
)
def test_a_harmful_flag_is_refused_like_its_variable(words):
    found = find_override({**OWN, "DAEMON_ARGS": words}, ENV)
    assert found.startswith("ETCD_FORCE_NEW_CLUSTER")


@pytest.mark.parametrize(
    "name", ["ETCD_DATA_DIR", "ETCD_INITIAL_CLUSTER", "ETCD_HEARTBEAT_INTERVAL"]
)
def test_a_changed_value_of_a_keel_setting_is_named(name):
    found = find_override({**OWN, name: "/elsewhere"}, ENV)
    assert found == f"a value for {name} that differs from keel's value"


@pytest.mark.parametrize("name", ["ETCD_PEER_CLIENT_CERT_AUTH", "ETCD_CERT_FILE"])
def test_a_removed_keel_setting_is_named(name):
    """UnsetEnvironment= removes a setting, and so does an empty value in a later file."""
    left = {key: value for key, value in OWN.items() if key != name}
    assert find_override(left, ENV) == f"no value for {name}, which keel needs"
    assert find_override({**OWN, name: ""}, ENV) == f"no value for {name}, which keel needs"


def test_disabling_the_gateway_that_keel_uses_is_refused():
    found = find_override({**OWN, "ETCD_ENABLE_GRPC_GATEWAY": "false"}, ENV)
    assert found == "a value for ETCD_ENABLE_GRPC_GATEWAY that differs from keel's value"


@pytest.mark.parametrize(
    ("environment", "found"),
    [
        ("ETCD_NAME=web1 ETCD_DATA_DIR=/var/lib/etcd/default DAEMON_ARGS=", ()),
        ("ETCD_QUOTA_BACKEND_BYTES=1073741824 GOGC=50", ()),
        ("ETCD_HEARTBEAT_INTERVAL=300", ()),
        (
            'GOGC=50 "ETCD_HEARTBEAT_INTERVAL=1 000" ETCD_DATA_DIR=/big',
            ("ETCD_HEARTBEAT_INTERVAL=1 000", "ETCD_DATA_DIR=/big"),
        ),
        ('"A=it\'s" ETCD_SNAPSHOT_COUNT=5', ("ETCD_SNAPSHOT_COUNT=5",)),
    ],
    ids=["Debian's", "not keel's", "the same", "two", "a quote"],
)
def test_unit_settings_that_etcd_env_overrides_are_named(environment, found):
    assert without_effect(UnitRuns(environment=environment), ENV) == found


PROGRAM = "{ path=/usr/bin/etcd ; argv[]=/usr/bin/etcd $DAEMON_ARGS ; ignore_errors=no ; pid=0 }"
GUARDED = (
    "{ path=/usr/libexec/keel/etcd-guard ; argv[]=/usr/libexec/keel/etcd-guard ;"
    " ignore_errors=no ; pid=0 }"
)
BY_KEEL = UnitRuns(start=PROGRAM, before=GUARDED, user="etcd")


def change_in(runs):
    added = unit_syntax.assigned(unit_syntax.entries_shown(runs.environment))
    return find_change(runs, {**OWN, **added}, ENV)


@pytest.mark.parametrize(
    "runs",
    [
        BY_KEEL,
        UnitRuns(),
        replace(BY_KEEL, before="{ path=/bin/true ; argv[]=/bin/true }\n" + GUARDED),
        replace(BY_KEEL, before="{ path=/usr/bin/env ; argv[]=env A=b " + GUARDED),
        replace(BY_KEEL, start=PROGRAM.replace("$DAEMON_ARGS", "--log-level=debug")),
        replace(
            BY_KEEL,
            start=PROGRAM.replace(" $DAEMON_ARGS", ""),
            environment="DAEMON_ARGS=--enable-v2",
        ),
    ],
    ids=[
        "keel's",
        "no unit",
        "one more before it",
        "a guard by way of env",
        "a harmless flag",
        "arguments that are not passed",
    ],
)
def test_harmless_changes_to_the_unit_are_allowed(runs):
    assert change_in(runs) is None


@pytest.mark.parametrize(
    ("runs", "words"),
    [
        (
            replace(BY_KEEL, start="{ path=/opt/etcd ; argv[]=/opt/etcd ; }"),
            "the program /opt/etcd instead of",
        ),
        (replace(BY_KEEL, start="{ of another shape }"), "instead of /usr/bin/etcd"),
        (
            replace(BY_KEEL, start=PROGRAM.replace("$DAEMON_ARGS", "--wal-dir /w")),
            "ETCD_WAL_DIR, which",
        ),
        (replace(BY_KEEL, environment="GOGC=50 ETCD_ENABLE_V2=true"), "ETCD_ENABLE_V2, which"),
        (replace(BY_KEEL, environment='"DAEMON_ARGS=-x --enable-v2"'), "ETCD_ENABLE_V2, which"),
        (
            replace(
                BY_KEEL,
                start=PROGRAM.replace("DAEMON_ARGS", "MORE"),
                environment="MORE=--enable-v2",
            ),
            "ETCD_ENABLE_V2, which",
        ),
        (
            replace(BY_KEEL, environment="ETCD_MAX_WALS=1 DAEMON_ARGS=--max-wals=1"),
            "a flag for ETCD_MAX_WALS",
        ),
        (replace(BY_KEEL, user="root"), "the user root"),
        (replace(BY_KEEL, user=""), "the user root"),
        (replace(BY_KEEL, before=""), "start guard (ExecStartPre=) removed or ignored"),
        (
            replace(BY_KEEL, before="{ path=/bin/true ; argv[]=/bin/true }"),
            "start guard (ExecStartPre=) removed or ignored",
        ),
        (
            replace(BY_KEEL, before=GUARDED.replace("errors=no", "errors=yes")),
            "start guard (ExecStartPre=) removed or ignored",
        ),
    ],
    ids=[
        "a program",
        "not to be read",
        "a flag",
        "a variable",
        "a flag in a variable",
        "a flag in another variable",
        "a flag and its variable",
        "a user",
        "no user",
        "no guard",
        "another guard",
        "a guard that nobody heeds",
    ],
)
def test_another_program_another_user_or_a_missing_guard_is_named(runs, words):
    found = change_in(runs)
    assert found is not None
    assert words in found


@pytest.mark.parametrize(
    ("added", "conflicts"),
    [
        ({}, False),
        ({"ETCD_EXPERIMENTAL_WARNING_APPLY_DURATION": "1s"}, False),
        ({"ETCD_WARNING_APPLY_DURATION": "1s"}, True),
        ({"DAEMON_ARGS": "--warning-apply-duration 1s"}, True),
        ({"DAEMON_ARGS": "--experimental-warning-apply-duration=1s"}, True),
    ],
)
def test_an_own_threshold_for_slow_requests_is_recognized(added, conflicts):
    assert limits_slow_requests(BY_KEEL, {**OWN, **added}, ENV) is conflicts


def test_only_the_feature_gates_of_etcd_env_may_name_the_checks_for_corruption():
    gates = "InitialCorruptCheck=true,CompactHashCheck=true"
    env = f"ETCD_FEATURE_GATES={gates}\n".encode()
    own = {"ETCD_FEATURE_GATES": gates}
    assert find_override(own, env) is None
    assert "keel sets itself" in find_override({**OWN, **own}, ENV)
    assert "keel sets itself" in find_override({"ETCD_FEATURE_GATES": gates + ",A=true"}, env)
    assert "differs" in find_override({"ETCD_FEATURE_GATES": "LeaseCheckpoint=true"}, env)
    assert "a flag" in find_override({**own, "DAEMON_ARGS": "--feature-gates=A=true"}, env)
