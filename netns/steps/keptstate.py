"""Restores the meshes that earlier releases wrote (tests/state) on a lab's appliances."""

from __future__ import annotations

import tarfile
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from netns.images import sources
from netns.machines.lab import Lab
from netns.network.topology import Name, Nat, names
from netns.scenario import Failed, Report
from netns.steps import etcdcluster, replacing

VOTERS = names(3)
"""The voters of each saved mesh."""
RESTORE = """
if tar -tf /srv/state.tar.gz "$1/srv/disk" >/dev/null 2>&1; then
    rm -rf /var/lib/keel /var/lib/keel-etcd  # The archive has links in their place.
fi
tar -xSf /srv/state.tar.gz -C / --numeric-owner --strip-components=2 "$1"
if [ -d /var/lib/keel-etcd/data ]; then
    chown -R etcd:etcd /etc/etcd/keel /var/lib/keel-etcd/data
    chown etcd:etcd /var/lib/keel-etcd
fi
if [ -f /etc/wireguard/guest0.conf ]; then
    systemctl start wg-quick@guest0
fi
systemctl daemon-reload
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
    copy: str = ""  # An encrypted copy in b's /srv/copies.
    members: Sequence[Name] = VOTERS
    nat: Mapping[Name, Nat] = field(default_factory=dict)  # The routers that the lab must have.
    has_webhook: bool = False  # The members send their alerts to a webhook on e.
    lost_voter: Name | None = None  # A fourth voter with old data. It is removed, not restored.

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
        """Restore all members from one backup, as docs/backup.md describes."""
        if datetime.now(UTC) > self.expires:
            raise Failed(f"the certificates in {self.archive.name} have expired: see its README")

        def unpack(name: Name) -> None:
            lab.put(name, "/srv/state.tar.gz", self.archive.read_bytes())
            lab.exec(name, ["sh", "-euc", RESTORE, "restore", f"state-{self.commit}/{name}"])

        with ThreadPoolExecutor() as pool:
            list(pool.map(unpack, self.members))
        etcdcluster.wait_for_voters(lab, VOTERS)
        report.note(f"restored the mesh that {self.commit} wrote; its three voters are running")
        if self.lost_voter:
            self.bring_key(lab, VOTERS[0])
            remove = ["keel", "mesh", "remove", self.lost_voter, "--key", replacing.KEY_FILE]
            lab.exec(VOTERS[0], remove)

    def bring_key(self, lab: Lab, name: Name) -> None:
        replacing.bring_key(lab, name, self.read("elsewhere/recovery.key").decode())

    def expect_keys(self, lab: Lab, report: Report, name: Name) -> None:
        written = {"greeting": "hello", "state": self.commit}
        found = {key: etcdcluster.get(lab, name, key) for key in written}
        report.expect(found == written, f"{name} has the keys that {self.commit} wrote")

    def restore_copy(self, lab: Lab, report: Report, name: Name) -> None:
        """The old recovery key must still be valid, and open a copy that the release encrypted."""
        key = replacing.KEY_FILE
        self.bring_key(lab, name)
        report.note(lab.exec(name, ["keel", "mesh", "recovery-key", "--check", key]).stdout.strip())
        lab.put(name, "/root/copy.age", self.read(f"b/srv/copies/{self.copy}"))
        etcdcluster.query(lab, name, "del", "greeting")
        lab.exec(name, ["keel", "mesh", "etcd", "restore", "/root/copy.age", "--key", key])
        self.expect_keys(lab, report, VOTERS[0])


OLDER = (
    KeptState("d75afd2", datetime(2027, 12, 24, 2, 18, tzinfo=UTC)),
    KeptState("324e4f8", datetime(2027, 12, 25, tzinfo=UTC)),
    KeptState(
        "3da32d68",
        datetime(2027, 12, 25, tzinfo=UTC),
        copy="b-bbf5039c-3d5263a4-20261226T184817Z.age",
    ),
    KeptState(
        "496b4358",
        datetime(2027, 12, 27, tzinfo=UTC),
        copy="b-8f266f6d-16556bb1-20261228T093649Z.age",
        nat={Name("b"): Nat.MASQUERADE, Name("c"): Nat.RANDOM},
    ),
    # b is the signer, and d has no etcd. The first a was stolen, and has been replaced.
    KeptState(
        "55b13906",
        datetime(2027, 12, 28, tzinfo=UTC),
        copy="b-84766de0-b3c1c2e6-20261229T004040Z.age",
        members=names(4),
    ),
    KeptState(
        "4ba40e33",
        datetime(2027, 12, 29, tzinfo=UTC),
        copy="b-070d14b3-7c617d42-20261230T041015Z.age",
        members=names(4),
    ),
    # b is the signer, and d has no etcd.
    KeptState(
        "17a2eb61",
        datetime(2027, 12, 31, tzinfo=UTC),
        copy="b-802a7695-e07c0f36-20270101T015432Z.age",
        members=names(4),
        has_webhook=True,
    ),
    # a is the signer, and was killed while it removed c. c has its state behind links.
    KeptState(
        "35106c84",
        datetime(2028, 1, 2, tzinfo=UTC),
        copy="b-1487ded9-6c9fe850-20270103T061853Z.age",
        has_webhook=True,
    ),
    # a is the signer.
    KeptState(
        "09a70fcd",
        datetime(2028, 1, 3, tzinfo=UTC),
        copy="b-e52868fb-2f853b4a-20270104T104835Z.age",
        has_webhook=True,
        lost_voter=Name("d"),
    ),
    # a is the signer, and has come back from a backup.
    KeptState(
        "ef4a32be",
        datetime(2028, 1, 4, tzinfo=UTC),
        copy="b-4f3e7fea-3004fe0c-20270105T202228Z.age",
        lost_voter=Name("d"),
    ),
)
"""The releases before the previous one, from 0.1 on."""
PREVIOUS = KeptState(
    "a976c8a3",
    datetime(2028, 1, 8, tzinfo=UTC),
    copy="b-76b4fcff-57158a64-20270109T130334Z.age",
)
"""a is the signer, and has come back from a backup. a and c have rejoined etcd as learners, and
c still has its diverged data. The members have an IPv4 range, and a command as alert channel."""
