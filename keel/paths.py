"""Every path that keel uses, as an attribute of one object made from one root."""

from pathlib import Path

from keel.types import InviteId, MeshId


class Paths:
    """All paths below `root`, which is / on an appliance and a scratch directory in tests."""

    def __init__(self, root: Path = Path("/")) -> None:  # noqa: PLR0915  # a list, no logic
        self.root = root
        self.spec = root / "etc/keel/spec.yaml"
        self.spec_cache = root / "etc/keel/.spec.json"
        """The parsed spec, which saves loading YAML (keel.mesh.node.spec_file)."""
        self.capability_marker = root / "usr/share/keel/overlays/etcd"
        """Shipped by keel-overlay-etcd: this appliance carries the etcd overlay."""
        self.packaged = root / "usr/lib/systemd/system/keel-mesh.service"
        """Exists if keel came as a Debian package; otherwise keel installs its units itself."""
        self.local_guard = root / "usr/local/libexec/keel/etcd-guard"
        """etcd's start guard where no package brought it (keel.system.installation)."""
        self.etcd_program = root / "usr/bin/etcd"
        self.textfile = root / "var/lib/prometheus/node-exporter/keel.prom"
        """Metrics for Prometheus' node exporter, if that is installed."""
        self.boot_id = root / "proc/sys/kernel/random/boot_id"
        self.network_devices = root / "sys/class/net"

        # the mesh's state, 0700
        self.mesh = root / "var/lib/keel/mesh"
        self.signing_key = self.mesh / "signing.key"
        self.wireguard_key = self.mesh / "wireguard.key"
        self.genesis = self.mesh / "genesis"
        """The genesis envelope; its presence says that this node is in a mesh."""
        self.roster = self.mesh / "roster"
        """A directory with one envelope a file, named by the record's hash."""
        self.trust = self.mesh / "trust.json"
        self.invites = self.mesh / "invites"
        self.pending_joins = self.mesh / "pending-join"
        self.told_removed = self.mesh / "told-removed"
        """A member reported that this node was removed (keel.mesh.node.removed)."""
        self.pending_change = self.mesh / "window.json"
        self.settings = self.mesh / "network.json"
        """The network settings in force: the spec's, once they were applied."""
        self.clock = self.mesh / "clock.json"
        """The highest time that this node has seen (keel.mesh.node.clock_skew)."""
        self.left = root / "var/lib/keel/left"
        """Where `keel mesh leave` moves a former mesh's keys and state; never deleted by keel."""
        self.snapshots = root / "var/lib/keel/snapshots"
        self.snapshot_failure = self.snapshots / "failure.json"
        """Why the last snapshot failed; absent after a success."""
        self.snapshot_copies = self.snapshots / "copies.json"
        """Where the newest snapshot was copied to."""
        self.opened_snapshot = self.snapshots / "opened"
        """The directory in which a restore decrypts a copy (keel.mesh.etcd.backup.restore)."""
        self.restoring = self.snapshots / "restoring"
        """The names of the snapshots that an unfinished restore needs, or that undo the last."""
        self.unfinished_restore = self.snapshots / "unfinished-restore.json"
        """Exists from before a restore's first write until a restore completes."""
        self.salvaged_data = self.snapshots / "salvaged"
        """A copy of a member's data, out of which a snapshot is made (keel.mesh.etcd.backup)."""
        self.copies = self.mesh / "copies"
        """Spare copies of state that no other member has, keys excepted (keel.mesh.node.store)."""
        self.damaged = root / "var/lib/keel/damaged"
        """State files that could not be read, for the operator (keel.mesh.node.set_aside)."""

        # etcd's state, 0700
        self.etcd = root / "var/lib/keel/etcd"
        self.etcd_pinned = self.etcd / "pinned"
        """The fingerprint of the root that this node's first grant has to bring."""
        self.etcd_trust = self.etcd / "trust.pem"
        self.etcd_crl = self.etcd / "crl.der"
        self.etcd_record = self.etcd / "record"
        """The newest cluster record's envelope."""
        self.etcd_reset = self.etcd / "reset.json"
        """Exists while a reset swaps the old cluster's data for the new one's."""
        self.etcd_reset_copy = self.copies / "reset.json"
        self.etcd_cluster = self.etcd / "cluster.json"
        self.disk_age = self.etcd / "lived"
        self.disk_age_copy = self.copies / "lived"
        self.etcd_queue = self.etcd / "queue.json"
        self.etcd_failures = self.etcd / "failures.json"
        self.forming = self.etcd / "forming.json"
        """For whom this node is reserved while the cluster is formed by hand."""
        self.credentials = self.etcd / "credentials"
        """Certificates of programs on this member, a directory each."""
        self.installed_credentials = root / "etc/keel/credentials"
        """The installed copies, which the programs read."""
        self.alerts = self.etcd / "alerts.json"
        """The open alerts, and which channels were notified."""

        # the signer's
        self.roots = self.etcd / "roots"
        self.ledger = self.etcd / "grants.jsonl"
        self.signer_statement = self.etcd / "holder"
        self.signing = self.etcd / "signing"
        """The record that says who signs and which roots are trusted, once there was a second."""
        self.bootstrap_log = self.etcd / "formation.json"
        self.learner_log = self.etcd / "growth.json"
        """The signer's open admission of a learner, and the IDs that are gone for good."""
        self.signer_state = self.etcd / "signer-state.json"
        """State handed over by the old signer, kept here until the record names this node."""
        self.signer_parts = self.etcd / "signer-parts"
        """The parts of that state received so far."""
        self.signer_exported = self.etcd / "exported.json"
        """When this signer's keys were last exported, and of which root."""
        self.signer_restored = self.etcd / "restored.json"
        """The signer's disk was restored from a backup: nothing is signed while this exists."""

        # what keel installs for etcd, and etcd's own
        self.etcd_config = root / "etc/etcd/keel"
        """Owner etcd, 0700, files 0600; empty before cluster.json exists."""
        self.etcd_data = root / "var/lib/keel-etcd/data"
        self.etcd_next_data = root / "var/lib/keel-etcd/next"
        """The data that replaces `etcd_data` at a reset."""
        self.etcd_log = self.etcd_data / "member/wal"
        self.etcd_marker = root / "var/lib/keel-etcd/marker.json"
        """{formation, attempt} of the only bootstrap that may use the data beside it."""
        self.stray_data = root / "var/lib/etcd/default"
        """Where Debian's etcd-server starts a member by itself on installation."""
        self.stray_marker = root / "var/lib/keel-etcd/stray.json"
        """Written by keel-overlay-etcd over an empty stray member only."""
        self.etcd_drop_in = root / "etc/systemd/system/etcd.service.d/50-keel.conf"
        self.etcd_condition = root / "usr/lib/systemd/system/etcd.service.d/10-keel.conf"
        """keel-overlay-etcd's own drop-in of etcd.service; an upgrade may change it."""
        self.channel_drop_in = root / "etc/systemd/system/keel-channel.socket.d/50-address.conf"

        # volatile
        self.run = root / "run/keel"
        self.lock = self.run / "lock"
        self.passes_socket = self.run / "passes.sock"
        """The worker's socket (keel.mesh.channel.worker_api)."""
        self.tend_lock = self.run / "tend.lock"
        self.snapshot_lock = self.run / "snapshot.lock"
        self.copy_lock = self.run / "copy.lock"
        self.restore_lock = self.run / "restore.lock"
        self.join_lock = self.run / "join.lock"
        self.etcd_loaded = self.run / "etcd-loaded.json"
        self.etcd_package = self.run / "etcd-package.json"
        """The versions of etcd's package (keel.mesh.etcd.cluster.etcd_package)."""
        self.etcd_permit = self.run / "etcd-permit.json"
        """The start permit of a bootstrap (keel.entrypoints.etcdguard)."""
        self.liveness = self.run / "liveness.json"
        """The last samples of what the peers sent (keel.mesh.monitoring.liveness)."""
        self.clocks = self.run / "clocks.json"
        """What the members' clocks said at the last sync (keel.mesh.node.clock_skew)."""
        self.sync_failed = self.run / "sync-failed"
        """Why the last sync failed (keel.mesh.node.last_pass)."""
        self.catching_up = self.run / "behind"
        """Exists after an absence, until this node has exchanged rosters with a member."""
        self.self_signed = self.run / "self-signed.json"
        """The self records that this machine signed in this boot (keel.mesh.node.clone_watch)."""
        self.tended = self.run / "tended.json"
        """When a pass of the tend last ended, in this boot (keel.mesh.node.last_pass)."""
        self.alerts_checked = self.run / "looked"
        """When the tend last checked for alerts, in monotonic seconds."""
        self.signer_compared = self.run / "holder-compared"
        """Exists once the signer has compared its state with most members' in this boot."""
        self.unproven_claims = self.run / "doubted.json"
        """Members' unproven claims, in this boot, that the signer's state is stale."""
        self.rotation = self.run / "rotation.json"
        """How far this member follows the record of etcd's roots."""
        self.rotation_seen = self.run / "rotation-seen.json"
        """What the signer last saw of an open rotation."""
        self.restart = self.run / "restart.json"
        """Since when this node asks whether it may restart its etcd."""
        self.disk_age_counted = self.run / "lived-counted"
        """When the disk age (`lived`) was last raised, and for which start of etcd."""

    def invite(self, invite: InviteId) -> Path:
        return self.invites / f"{invite}.json"

    def pending_join(self, mesh: MeshId) -> Path:
        return self.pending_joins / mesh

    def pending_etcd_key(self, mesh: MeshId) -> Path:
        """The key of the certificate request that a join carries."""
        return self.pending_join(mesh) / "etcd.key"

    def pending_etcd_root(self, mesh: MeshId) -> Path:
        """The fingerprint of the etcd root that the token names."""
        return self.pending_join(mesh) / "etcd.root"

    def intermediate(self, number: int) -> Path:
        return self.etcd / "intermediate" / str(number)

    def server(self, number: int) -> Path:
        """The key and the certificate of etcd's client port."""
        return self.etcd / "server" / str(number)

    def leaf(self, number: int) -> Path:
        return self.etcd / "leaf" / str(number)

    def member_credential(self, number: int) -> Path:
        """What etcd itself presents: leaf, chain and key in one PEM."""
        return self.leaf(number) / "member.pem"

    def client_credential(self, number: int) -> Path:
        """What keel presents to etcd, in the same form."""
        return self.leaf(number) / "client.pem"

    def credential_note(self, name: str) -> Path:
        return self.credentials / name / "note.json"

    def credential_key(self, name: str, algorithm: str = "p256") -> Path:
        """One file per algorithm, so that a new key never replaces that of a certificate in use."""
        kind = "" if algorithm == "p256" else f"-{algorithm}"
        return self.credentials / name / f"key{kind}.pem"

    def installed_credential(self, name: str) -> Path:
        return self.installed_credentials / name

    def generation(self, number: int) -> Path:
        return self.roots / f"g{number}"
