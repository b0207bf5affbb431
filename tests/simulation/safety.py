"""The rules that must hold after every step. keel's own bugs are reported by site.py."""

from collections import defaultdict

from keel.mesh.membership import roster
from tests.simulation.fault import Fault


class Safety:
    def __init__(self, site):
        self._site = site
        self._removed = defaultdict(set)
        """The keys that each node has ever seen as removed, by the node's own key."""

    def check(self):
        self._check_removals()
        for group in self._synced_groups():
            self._check_one_signer(group)
            self._check_one_cluster(group)

    def _check_removals(self):
        for machine in self._site.in_mesh():
            node = self._site.node_of(machine)
            removed = self._removed[node.key]
            if back := [member.display for member in node.view.members if member.key in removed]:
                raise Fault("a removed member is back", f"{', '.join(back)} on {machine}")
            removed.update(node.view.removed)

    def _synced_groups(self):
        """Group the members that have the same records, and have run the passes that those
        records started."""
        site = self._site
        groups = defaultdict(list)
        for machine in site.running_members():
            if not site.has_kicked_pass(machine):
                groups[roster.digest(site.node_of(machine).roster)].append(machine)
        return groups.values()

    def _check_one_signer(self, group):
        signers = [machine for machine in group if self._site.signs(machine)]
        if len(signers) > 1:
            raise Fault("two members sign", ", ".join(signers))

    def _check_one_cluster(self, group):
        serving = {self._site.served_cluster(machine): machine for machine in group}
        serving.pop(None, None)
        if len(serving) > 1:
            raise Fault("two clusters serve", ", ".join(serving.values()))
