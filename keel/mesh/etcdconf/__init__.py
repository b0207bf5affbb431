"""Renders etcd's settings and the drop-in of its unit. Other programs import the names below."""

from keel.mesh.etcd.ids import METRICS_PORT as METRICS_PORT
from keel.mesh.etcdconf.dropin import (
    PROXY_VARIABLES as PROXY_VARIABLES,
    render_drop_in as render_drop_in,
)
from keel.mesh.etcdconf.envfile import (
    CRL_FILE as CRL_FILE,
    DATA_DIR as DATA_DIR,
    LAID_DIR as LAID_DIR,
    MEMBER_FILE as MEMBER_FILE,
    QUOTA_DEFAULT_BYTES as QUOTA_DEFAULT_BYTES,
    SERVER_FILE as SERVER_FILE,
    TRUST_FILE as TRUST_FILE,
    EtcdSettings as EtcdSettings,
    address_of_env as address_of_env,
    render_env as render_env,
    state_of_env as state_of_env,
    with_state as with_state,
)
from keel.mesh.etcdstate import RecordState as RecordState
from keel.spec.etcd_overrides import ENV_FILE as ENV_FILE, GUARD as GUARD
