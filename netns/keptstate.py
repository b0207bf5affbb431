"""The meshes that earlier releases left in tests/state, restored into a lab's appliances."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime

from netns import etcdcluster, sources
from netns.lab import Lab
from netns.scenario import Failed, Report
from netns.topology import Name, names

MEMBERS = names(3)
"""The members of each kept mesh. The first is its signer."""
RESTORE = """
tar -xSf /srv/state.tar.gz -C / --numeric-owner --strip-components=2 "$1"
chown -R etcd:etcd /etc/etcd/keel /var/lib/keel-etcd/data
chown etcd:etcd /var/lib/keel-etcd
keel mesh up
keel spec apply
"""


@dataclass(frozen=True, slots=True)
class KeptState:
    """`expires`: from then on its certificates need more than keel's automatic renewal. The
    archive's README says what to do."""

    commit: str
    expires: datetime

    def restore(self, lab: Lab, report: Report) -> None:
        """Restore all three members from one backup, as docs/install.md describes."""
        archive = sources.CHECKOUT / f"tests/state/keel-{self.commit}.tar.gz"
        if datetime.now(UTC) > self.expires:
            raise Failed(f"the certificates in {archive.name} have expired: see its README")

        def unpack(name: Name) -> None:
            lab.put(name, "/srv/state.tar.gz", archive.read_bytes())
            lab.exec(name, ["sh", "-euc", RESTORE, "restore", f"state-{self.commit}/{name}"])

        with ThreadPoolExecutor() as pool:
            list(pool.map(unpack, MEMBERS))
        etcdcluster.wait_for_voters(lab, MEMBERS)
        report.note(f"the mesh that {self.commit} left runs again, with its three voters")

    def expect_keys(self, lab: Lab, report: Report, name: Name) -> None:
        written = {"greeting": "hello", "state": self.commit}
        found = {key: etcdcluster.get(lab, name, key) for key in written}
        report.expect(found == written, f"{name} has the keys that {self.commit} wrote")


FIRST = KeptState("d75afd2", datetime(2027, 12, 24, 2, 18, tzinfo=UTC))
PREVIOUS = KeptState("324e4f8", datetime(2027, 12, 25, tzinfo=UTC))
