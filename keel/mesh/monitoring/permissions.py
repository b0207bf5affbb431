"""Checks that only their owners can enter the directories with this node's secrets.

Repairs nothing: a key that others could read may have been read, and a person has to judge that.
"""

from keel.mesh.monitoring.warningcatalog import Warning, warn
from keel.ports import Host


def exposed(host: Host) -> tuple[Warning, ...]:
    paths, warnings = host.paths, []
    owners = dict.fromkeys((paths.mesh, paths.etcd), "root")
    owners |= dict.fromkeys((paths.etcd_data.parent, paths.etcd_data, paths.etcd_config), "etcd")
    for path, owner in owners.items():
        access = host.files.access(path)
        if access and access.owner != owner:
            why = f"it belongs to {access.owner}, not to {owner}"
        elif access and access.mode & 0o077:
            why = f"its mode {access.mode:04o} lets others use it"
        else:
            continue
        remedy = f"`chown {owner}: {path} && chmod 700 {path}`; who could read it may have"
        warnings.append(warn("file-exposed", subject=str(path), detail=why, remedy=remedy))
    return tuple(warnings)
