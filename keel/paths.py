"""Every path that keel uses, as an attribute of one object."""

from pathlib import Path

from keel.types import InviteId, MeshId


class Paths:
    """All paths below `root`, which is / on a real machine and a temporary directory in tests."""

    def __init__(self, root: Path = Path("/")) -> None:  # noqa: PLR0915  # a list, no logic
        self.root = root
        self.spec = root / "etc/keel/spec.yaml"
        self.spec_cache = root / "etc/keel/.spec.json"
        """A cache of the parsed spec, so that a pass loads no YAML (keel.mesh.node.spec_file)."""
        self.checks = root / "etc/keel/checks.d"
        """The checks of the operator's services (keel.mesh.monitoring.observing.checks)."""
        self.capability_marker = root / "usr/share/keel/overlays/etcd"
        """Exists if the package keel-overlay-etcd is installed."""
        self.packaged = root / "usr/lib/systemd/system/keel-mesh.service"
        """Exists if keel was installed as a Debian package. Otherwise keel installs its units."""
        self.local_guard = root / "usr/local/libexec/keel/etcd-guard"
        """etcd's start guard in an installation with pip (keel.system.installation)."""
        self.nftables_conf = root / "etc/nftables.conf"
        self.ufw_settings = root / "etc/default/ufw"
        """The operator's firewall, which keel only reads."""
        self.hosts = root / "etc/hosts"
        """The operator's file, in which keel keeps one block (keel.mesh.node.hosts_file)."""
        self.etcd_program = root / "usr/bin/etcd"
        self.textfile = root / "var/lib/prometheus/node-exporter/keel.prom"
        """Metrics for the Prometheus node exporter, if the exporter is installed."""
        self.boot_id = root / "proc/sys/kernel/random/boot_id"
        self.network_devices = root / "sys/class/net"

        # The mesh's state, with mode 0700.
        self.mesh = root / "var/lib/keel/mesh"
        self.signing_key = self.mesh / "signing.key"
        self.wireguard_key = self.mesh / "wireguard.key"
        self.next_wireguard_key = self.mesh / "wireguard-next.key"
        """Exists while a rotation of the WireGuard key is open (keel.mesh.lifecycle.rekey)."""
        self.genesis = self.mesh / "genesis"
        """The envelope of the mesh's first record. Exists while this node is in a mesh."""
        self.roster = self.mesh / "roster"
        """A directory with one file for each signed record, named by the record's hash."""
        self.trust = self.mesh / "trust.json"
        self.invites = self.mesh / "invites"
        self.pending_joins = self.mesh / "pending-join"
        self.told_removed = self.mesh / "told-removed"
        """Exists once a member has reported this node's removal (keel.mesh.node.removed)."""
        self.pending_change = self.mesh / "window.json"
        self.settings = self.mesh / "network.json"
        """The network settings in effect. They differ from the spec until the spec is applied."""
        self.reach_hints = self.mesh / "reach.json"
        """Where the other members might be reachable (keel.mesh.reach.hints)."""
        self.resolved_names = self.mesh / "host-names.json"
        """The last known addresses of the host names in endpoints."""
        self.clock = self.mesh / "clock.json"
        """The latest time that this node has seen (keel.mesh.node.clock_skew)."""
        self.recovery = self.mesh / "recovery"
        """The files that are encrypted to the recovery key (keel.mesh.recovery.files)."""
        self.left = root / "var/lib/keel/left"
        """`keel mesh leave` moves the keys and the state here. keel never deletes them."""
        self.snapshots = root / "var/lib/keel/snapshots"
        self.snapshot_failure = self.snapshots / "failure.json"
        """The reason why the last snapshot failed. A successful snapshot removes the file."""
        self.snapshot_copies = self.snapshots / "copies.json"
        """The destinations to which the newest snapshot was copied."""
        self.opened_snapshot = self.snapshots / "opened"
        """The directory in which a restore decrypts a copy (keel.mesh.etcd.backup.restore)."""
        self.restoring = self.snapshots / "restoring"
        """Names the snapshots that an unfinished restore needs, or that undo the last restore."""
        self.unfinished_restore = self.snapshots / "unfinished-restore.json"
        """Exists from before a restore's first write until that restore is completed or undone."""
        self.salvaged_data = self.snapshots / "salvaged"
        """A copy of a member's data, from which a snapshot is created (keel.mesh.etcd.backup)."""
        self.copies = self.mesh / "copies"
        """Spare copies of state that no other member has, except keys (keel.mesh.node.store)."""
        self.damaged = root / "var/lib/keel/damaged"
        """Damaged state files, kept for the operator to inspect (keel.mesh.node.set_aside)."""

        # keel's state for etcd, with mode 0700.
        self.etcd = root / "var/lib/keel/etcd"
        self.etcd_pinned = self.etcd / "pinned"
        """The fingerprint of the root that this node's first grant must contain."""
        self.etcd_trust = self.etcd / "trust.pem"
        self.etcd_crl = self.etcd / "crl.der"
        self.etcd_record = self.etcd / "record"
        """The newest cluster record's envelope."""
        self.etcd_reset = self.etcd / "reset.json"
        """Exists while a reset replaces the old cluster's data with the new cluster's data."""
        self.etcd_reset_copy = self.copies / "reset.json"
        self.etcd_cluster = self.etcd / "cluster.json"
        self.disk_age = self.etcd / "lived"
        self.disk_age_copy = self.copies / "lived"
        self.etcd_queue = self.etcd / "queue.json"
        self.etcd_failures = self.etcd / "failures.json"
        self.forming = self.etcd / "forming.json"
        """Names the member that has reserved this node during `keel mesh etcd form`."""
        self.credentials = self.etcd / "credentials"
        """The certificates of programs on this member, with one directory for each program."""
        self.installed_credentials = root / "etc/keel/credentials"
        """The installed copies, which the programs read."""
        self.alerts = self.etcd / "alerts.json"
        """The open alerts, and which channels were notified."""

        # The signer's state.
        self.roots = self.etcd / "roots"
        self.ledger = self.etcd / "grants.jsonl"
        self.signer_statement = self.etcd / "holder"
        self.signing = self.etcd / "signing"
        """Names the signer and the trusted roots. Written when either of them changes."""
        self.bootstrap_log = self.etcd / "formation.json"
        self.learner_log = self.etcd / "growth.json"
        """The learner that the signer is adding, and the IDs of permanently removed members."""
        self.signer_state = self.etcd / "signer-state.json"
        """State handed over by the old signer, kept here until the record names this node."""
        self.signer_parts = self.etcd / "signer-parts"
        """The parts of that state received so far."""
        self.signer_exported = self.etcd / "exported.json"
        """The time of the last export of this signer's keys, and the root that was exported."""
        self.signer_restored = self.etcd / "restored.json"
        """Marks a signer whose disk was restored from a backup. Such a signer signs nothing."""

        # The files that keel installs for etcd, and etcd's data.
        self.etcd_config = root / "etc/etcd/keel"
        """Only the user etcd can read this directory. It is empty until cluster.json exists."""
        self.etcd_data = root / "var/lib/keel-etcd/data"
        self.etcd_next_data = root / "var/lib/keel-etcd/next"
        """The data that replaces `etcd_data` at a reset."""
        self.etcd_log = self.etcd_data / "member/wal"
        self.etcd_marker = root / "var/lib/keel-etcd/marker.json"
        """The formation and attempt of the only bootstrap that may use `etcd_data`."""
        self.stray_data = root / "var/lib/etcd/default"
        """The data of the member that Debian's etcd-server starts when it is installed."""
        self.stray_marker = root / "var/lib/keel-etcd/stray.json"
        """keel-overlay-etcd writes this file if `stray_data` has never been written to."""
        self.etcd_drop_in = root / "etc/systemd/system/etcd.service.d/50-keel.conf"
        self.etcd_condition = root / "usr/lib/systemd/system/etcd.service.d/10-keel.conf"
        """The drop-in for etcd.service that keel-overlay-etcd ships. An upgrade may change it."""
        self.etcd_proxy_drop_in = (
            root / "etc/systemd/system/keel-etcd-proxy.socket.d/50-address.conf"
        )
        self.channel_drop_in = root / "etc/systemd/system/keel-channel.socket.d/50-address.conf"

        # State that lasts until the next boot.
        self.run = root / "run/keel"
        self.lock = self.run / "lock"
        self.passes_socket = self.run / "passes.sock"
        """The worker's socket (keel.mesh.channel.worker_api)."""
        self.tend_lock = self.run / "tend.lock"
        self.snapshot_lock = self.run / "snapshot.lock"
        self.copy_lock = self.run / "copy.lock"
        self.restore_lock = self.run / "restore.lock"
        self.join_lock = self.run / "join.lock"
        self.rekey_lock = self.run / "rekey.lock"
        self.rekey_progress = self.run / "rekey.json"
        """The members that have confirmed this node's new WireGuard key."""
        self.rekey_standby = self.run / "rekey-standby"
        """Written by a sync that is ready to take over the rotation of the WireGuard key."""
        self.replace_lock = self.run / "replace.lock"
        self.replace_consent = self.run / "replace.json"
        """The `keel mesh replace` that this node has consented to (keel.mesh.recovery.consent)."""
        self.etcd_loaded = self.run / "etcd-loaded.json"
        self.etcd_package = self.run / "etcd-package.json"
        """The versions of etcd's package (keel.mesh.etcd.cluster.etcd_package)."""
        self.etcd_permit = self.run / "etcd-permit.json"
        """The start permit of a bootstrap (keel.mesh.etcd.local.start_permit)."""
        self.liveness = self.run / "liveness.json"
        """The last samples of each peer's traffic (keel.mesh.monitoring.deciding.liveness)."""
        self.path_findings = self.run / "paths.json"
        """The peers that are silent or relayed (keel.mesh.reach.current_paths)."""
        self.cannot_relay = self.run / "cannot-relay"
        """Exists while the kernel rejects the relay's rules (keel.mesh.wireguard.tunnel)."""
        self.clocks = self.run / "clocks.json"
        """The readings of the members' clocks at the last sync (keel.mesh.node.clock_skew)."""
        self.sync_failed = self.run / "sync-failed"
        """The reason why the last sync failed (keel.mesh.node.last_pass)."""
        self.names_resolved = self.run / "names-resolved.json"
        """The time of the last `keel mesh resolve`."""
        self.hosts_problem = self.run / "hosts-problem.json"
        """The reason why the block in `hosts` cannot be updated."""
        self.catching_up = self.run / "behind"
        """Exists after this node was offline, until it has exchanged rosters with a member."""
        self.self_signed = self.run / "self-signed.json"
        """The self records that this machine signed in this boot (keel.mesh.node.clone_watch)."""
        self.booted = self.run / "booted.json"
        """The time of the first `keel mesh up` in this boot."""
        self.downtime = self.run / "downtime.json"
        """This node's last downtime, until it was compared with those of the other members."""
        self.tended = self.run / "tended.json"
        """The time when `keel mesh etcd tend` last finished (keel.mesh.node.last_pass)."""
        self.alerts_checked = self.run / "looked"
        """The time of the last check for alerts, in monotonic seconds."""
        self.delivery_excused = self.run / "delivery-excused"
        """Exists if the alerts were delivered, or failed only while a member was silent."""
        self.tend_woken = self.run / "tend-woken.json"
        """The time when a sync last started a tend to follow an outage or a critical alert."""
        self.monitored = self.run / "monitored"
        """Lets systemd start the tend, which raises the alerts, on a node without etcd."""
        self.trial = self.run / "trial.json"
        """The request for a test alert, and then its result."""
        self.trial_lock = self.run / "trial.lock"
        self.check_results = self.run / "checks.json"
        self.checks_lock = self.run / "checks.lock"
        self.heartbeat_due = self.run / "heartbeat-due.json"
        """The time of a status without a critical problem, until the heartbeat has reported it."""
        self.heartbeat_failed = self.run / "heartbeat-failed"
        """The reason why the last heartbeat failed."""
        self.leaderless = self.run / "leaderless.json"
        """The time when a sync found this node's etcd without a leader."""
        self.log_syncs = self.run / "log-syncs.json"
        """The last sample of etcd's syncs (keel.mesh.monitoring.observing.slow_disk)."""
        self.slow_disk = self.run / "slow-disk.json"
        """The time when a sync last found etcd's disk slow. Exists while that verdict holds."""
        self.signer_compared = self.run / "holder-compared"
        """Exists once the signer has compared its state with the state of most members."""
        self.unproven_claims = self.run / "doubted.json"
        """Members' unproven claims, in this boot, that the signer's state is stale."""
        self.rotation = self.run / "rotation.json"
        """This member's progress in a rotation of etcd's root."""
        self.rotation_seen = self.run / "rotation-seen.json"
        """The progress of an unfinished rotation, as the signer last observed it."""
        self.rotation_closed = self.run / "rotation-closed.json"
        """The newest signing record of which the signer has said that no rotation is open."""
        self.restart = self.run / "restart.json"
        """The time since which this node has been asking for permission to restart etcd."""
        self.disk_age_counted = self.run / "lived-counted"
        """The time when `disk_age` was last increased, and for which start of etcd."""

    def hosts_spare(self, stamp: str) -> Path:
        """A copy of `hosts`, which exists while keel moves the operator's lines in that file."""
        return self.mesh.parent / f"hosts-{stamp}"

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
        """The certificate that etcd presents, with its chain and its key in one PEM file."""
        return self.leaf(number) / "member.pem"

    def client_credential(self, number: int) -> Path:
        """The certificate that keel presents to etcd, with its chain and its key in one file."""
        return self.leaf(number) / "client.pem"

    def credential_note(self, name: str) -> Path:
        return self.credentials / name / "note.json"

    def credential_key(self, name: str, algorithm: str = "p256") -> Path:
        """Each algorithm has a separate file, so that a new key never replaces a key in use."""
        kind = "" if algorithm == "p256" else f"-{algorithm}"
        return self.credentials / name / f"key{kind}.pem"

    def installed_credential(self, name: str) -> Path:
        return self.installed_credentials / name

    def generation(self, number: int) -> Path:
        return self.roots / f"g{number}"
