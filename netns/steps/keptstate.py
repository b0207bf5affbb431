"""Restores the meshes that earlier releases wrote (tests/state) on a lab's appliances."""

from __future__ import annotations

import tarfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from netns.images import sources
from netns.machines.lab import Lab
from netns.network.topology import Name, Nat, names
from netns.scenario import Failed, Report
from netns.steps import etcdcluster, replacing

MEMBERS = names(3)
"""The members of each saved mesh."""
RESTORE = """
tar -xSf /srv/state.tar.gz -C / --numeric-owner --strip-components=2 "$1"
chown -R etcd:etcd /etc/etcd/keel /var/lib/keel-etcd/data
chown etcd:etcd /var/lib/keel-etcd
keel mesh up
keel spec apply
"""


@dataclass(frozen=True, slots=True)
class KeptState:
    """The state that one release wrote.

    After `expires`, keel cannot renew its certificates automatically. The archive's README says
    what to do then.
    """

    commit: str
    expires: datetime

    @property
    def archive(self) -> Path:
        return sources.CHECKOUT / f"tests/state/keel-{self.commit}.tar.gz"

    def read(self, path: str) -> bytes:
        """Return one file of the archive, such as `elsewhere/recovery.key`."""
        with tarfile.open(self.archive) as archive:
            file = archive.extractfile(f"state-{self.commit}/{path}")
            assert file
            return file.read()

    def restore(self, lab: Lab, report: Report) -> None:
        """Restore all three members from one backup, as docs/backup.md describes."""
        if datetime.now(UTC) > self.expires:
            raise Failed(f"the certificates in {self.archive.name} have expired: see its README")

        def unpack(name: Name) -> None:
            lab.put(name, "/srv/state.tar.gz", self.archive.read_bytes())
            lab.exec(name, ["sh", "-euc", RESTORE, "restore", f"state-{self.commit}/{name}"])

        with ThreadPoolExecutor() as pool:
            list(pool.map(unpack, MEMBERS))
        etcdcluster.wait_for_voters(lab, MEMBERS)
        report.note(f"restored the mesh that {self.commit} wrote; its three voters are running")

    def expect_keys(self, lab: Lab, report: Report, name: Name) -> None:
        written = {"greeting": "hello", "state": self.commit}
        found = {key: etcdcluster.get(lab, name, key) for key in written}
        report.expect(found == written, f"{name} has the keys that {self.commit} wrote")

    def restore_copy(self, lab: Lab, report: Report, name: Name, copy: str) -> None:
        """The old recovery key must still be valid, and open a copy that the release encrypted."""
        key = replacing.KEY_FILE
        replacing.bring_key(lab, name, self.read("elsewhere/recovery.key").decode())
        report.note(lab.exec(name, ["keel", "mesh", "recovery-key", "--check", key]).stdout.strip())
        lab.put(name, "/root/copy.age", self.read(copy))
        etcdcluster.query(lab, name, "del", "greeting")
        lab.exec(name, ["keel", "mesh", "etcd", "restore", "/root/copy.age", "--key", key])
        self.expect_keys(lab, report, MEMBERS[0])


FIRST = KeptState("d75afd2", datetime(2027, 12, 24, 2, 18, tzinfo=UTC))
RELEASE_0_2 = KeptState("324e4f8", datetime(2027, 12, 25, tzinfo=UTC))
"""a is the signer, as in FIRST."""
RELEASE_0_3 = KeptState("3da32d68", datetime(2027, 12, 25, tzinfo=UTC))
"""b is the signer. The mesh has a recovery key, with which the first a was replaced."""
PREVIOUS = KeptState("496b4358", datetime(2027, 12, 27, tzinfo=UTC))
"""a is the signer and the only relay, and has replaced the first a. The lab needs PREVIOUS_NAT."""
PREVIOUS_NAT = {Name("b"): Nat.MASQUERADE, Name("c"): Nat.RANDOM}
