"""Renders the two files with which keel configures etcd. This module is public.

`render_env` returns etcd.env, which has etcd's settings as environment variables. `render_drop_in`
returns the drop-in for etcd.service. No function reads or writes a file.

Constants:
    DATA_DIR: etcd's data directory.
    LAID_DIR: The directory in which keel installs the five files below.
    ENV_FILE: The name of the file with etcd's settings.
    MEMBER_FILE: The name of the file with the certificate chain and key for etcd's peer port.
    SERVER_FILE: The name of the file with the certificate and key for etcd's client port.
    TRUST_FILE: The name of the file with the trusted root certificates.
    CRL_FILE: The name of the file with the revocation list.
    GUARD: The program that checks before each start whether etcd may start.
    METRICS_PORT: The TCP port on ::1 on which etcd serves its metrics over HTTP.
    PROXY_VARIABLES: The environment variables that the drop-in removes from etcd's environment.
    QUOTA_DEFAULT_BYTES: The default maximum size of etcd's database.
"""

from keel.mesh.etcd_ids import METRICS_PORT
from keel.mesh.etcdconf.drop_in_file import (
    PROXY_VARIABLES,
    render_drop_in,
)
from keel.mesh.etcdconf.env_file import (
    CRL_FILE,
    DATA_DIR,
    LAID_DIR,
    MEMBER_FILE,
    QUOTA_DEFAULT_BYTES,
    SERVER_FILE,
    TRUST_FILE,
    EtcdSettings,
    address_of_env,
    render_env,
)
from keel.mesh.etcdstate import RecordState
from keel.spec.etcd_overrides import ENV_FILE, GUARD

# pydoc describes an imported name only if the name is listed here.
__all__ = [
    "CRL_FILE",
    "DATA_DIR",
    "ENV_FILE",
    "GUARD",
    "LAID_DIR",
    "MEMBER_FILE",
    "METRICS_PORT",
    "PROXY_VARIABLES",
    "QUOTA_DEFAULT_BYTES",
    "SERVER_FILE",
    "TRUST_FILE",
    "EtcdSettings",
    "RecordState",
    "address_of_env",
    "render_drop_in",
    "render_env",
]
