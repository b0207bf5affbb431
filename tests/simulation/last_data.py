"""Follows the manual's section for a mesh in which only a switched-off member has etcd's data."""

from keel.results.errors import Exit
from tests.simulation.fault import Fault

SECTION = '"No running member has any data" in docs/reference-recovery.md'


class LastData:
    def __init__(self, site, vault):
        self._site = site
        self._vault = vault
        self.switched_off = []
        """The machines that the operator has switched off because a hint said so."""
        self.is_cluster_empty = False
        """Whether a hint has said that the next cluster starts without the data."""

    def read_warnings(self, troubles):
        self.is_cluster_empty |= any(SECTION in trouble.hint for trouble in troubles)

    def follow_refusal(self, machine, result):
        """Return whether the machine has got the data, so that the refused reset can work."""
        if SECTION not in result.hint:
            return False
        if result.rule != "reset-no-data":
            self.is_cluster_empty = True
            return False
        if snapshot := self._save():
            self._site.writes.make_data(machine, snapshot)
        return snapshot is not None

    def restore_into_empty_cluster(self):
        site = self._site
        if not self.is_cluster_empty or not site.serving_cluster():
            return
        self.is_cluster_empty = False
        if snapshot := self._save():
            site.writes.note_new_mesh()
            voter = next(filter(site.writes.votes, site.running_members()))
            if self._vault.type(voter, f"mesh etcd restore {snapshot} --yes").status != Exit.DONE:
                raise Fault("the last data cannot be restored")

    def _save(self):
        """Return the path of a new snapshot, or None if no such machine has data."""
        while self.switched_off:
            source = self.switched_off.pop()
            self._site.boot(source)
            result = self._vault.type(source, "mesh etcd reset --only-snapshot")
            self._site.discard(source)
            if result.status == Exit.DONE:
                return result.document["path"]
        return None
