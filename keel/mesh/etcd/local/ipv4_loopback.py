"""Decides whether etcd can listen on 127.0.0.1, as `etcd.ipv4_loopback` in the spec requests.

etcd exits if one of its addresses is in use, and 127.0.0.1:2379 is the default of every other etcd.

Invariants:
* (V1) `keel spec apply` refuses the setting while another program has the port.
* (V2) A pass adds the address to etcd.env only while the port is free.
* The start guard removes the address from etcd.env if a program has taken the port since. So a
  taken port never keeps a member from voting.
"""

from keel.mesh.etcd.local import in_use
from keel.mesh.etcd_ids import CLIENT_PORT
from keel.mesh.etcdconf.env_file import IPV4_LISTENER
from keel.ports import Host
from keel.results.errors import Refused
from keel.spec.model import Etcd, Spec, Switch
from keel.values.record_types import replace

TAKEN = "etcd-port-taken"
FREE_THE_PORT = "stop that program, or set etcd.ipv4_loopback to off. Then run `keel spec apply`"


def is_loaded(host: Host) -> bool:
    """Whether etcd's last start in this boot had the address."""
    loaded = in_use.loaded_settings(host)
    return loaded is not None and loaded.ipv4_loopback


def competitor(host: Host, spec: Spec) -> str | None:
    """Describe the other program that listens on 127.0.0.1:2379, if the spec wants etcd there."""
    if spec.etcd.ipv4_loopback is Switch.OFF or is_loaded(host):
        return None
    return host.machine.ipv4_loopback_listener(CLIENT_PORT)


def usable_options(host: Host, spec: Spec) -> Etcd:
    """Return the spec's options for etcd, without an address that is taken (V2)."""
    if competitor(host, spec) is None:
        return spec.etcd
    return replace(spec.etcd, ipv4_loopback=Switch.OFF)


def taken_port(host: Host, spec: Spec) -> Refused | None:
    """Return the refusal of a spec with which etcd could not start (V1)."""
    if spec.etcd_enabled and (program := competitor(host, spec)):
        text = f"etcd.ipv4_loopback: etcd cannot listen on {IPV4_LISTENER}, which {program} uses"
        return Refused(TAKEN, text, FREE_THE_PORT)
    return None
