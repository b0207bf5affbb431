"""Every warning is raised somewhere by its cause, and not by evidence that a test wrote by hand: a
critical warning by a scenario in the lab, any other warning by a test on whole fake nodes."""

import pytest

from keel.mesh.monitoring.problems import doctor_entries, etcd_entries, mesh_entries, note_entries
from keel.mesh.monitoring.problems.catalog import WARNINGS
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Severity
from tests.conventions.docs_kit import REPOSITORY

SCENARIOS, FLOW_TESTS = REPOSITORY / "netns/scenarios", REPOSITORY / "tests/flow"

CAUSES = {
    # code: (the module in SCENARIOS or FLOW_TESTS, the cause)
    "alerts-ended": ("recovery/test_status", "the only member with an alert channel leaves"),
    "all-silent": ("warnings_network", "a member boots after it was removed"),
    "bridge-missing": ("network/test_ipv4", "a listed bridge gets another name"),
    "certificate-ends": ("warnings_leaves", "no timer runs for 25 days"),
    "channel-down": ("warnings_node", "another program listens on the port"),
    "channel-fails": ("warnings_node", "/etc/keel belongs to a login user"),
    "check-failed": ("service_checks", "a service that a plugin checks is stopped"),
    "client-refused": ("etcd/credentials/test_turns", "etcd logs refusals for two minutes"),
    "clock-off": ("monitoring/test_warning_causes", "a clock is two minutes ahead"),
    "clone": ("etcd_clone", "a copy of a member's disk boots"),
    "copies-ended": ("recovery/test_status", "the only member that copies snapshots leaves"),
    "credential-command": ("etcd/credentials/test_credentials", "the command fails"),
    "credential-ends": ("etcd/credentials/test_credentials", "350 days pass after an export"),
    "crl-old": ("monitoring/test_warning_causes", "the signer is off for a month"),
    "disk-low": ("monitoring/test_space", "a disk has 15 MB of free space"),
    "disk-space": ("monitoring/test_status_glance", "the disk has no free space"),
    "disk-unusable": ("data_disk", "etcd's disk is not mounted, read-only, or out of inodes"),
    "endpoint-twice": ("monitoring/test_warning_causes", "two specs have one endpoint"),
    "etcd-auth": ("warnings_etcd", "etcdctl auth enable"),
    "etcd-corrupt": ("etcd_quorum", "a member's database is changed"),
    "etcd-disk-slow": ("monitoring/test_slow_disk", "most syncs of the leader are slow"),
    "etcd-diverged": ("etcd_diverged", "two voters boot from older disks without the third"),
    "etcd-down": ("disk_full", "etcd's file system is full"),
    "etcd-failed": ("etcd_alerts", "etcd's data is moved away"),
    "etcd-fills": ("monitoring/test_space", "the data takes 91 % of the quota"),
    "etcd-full": ("disk_full", "writes reach the quota"),
    "etcd-memory-high": ("monitoring/test_memory", "etcd uses 400 of 512 MiB"),
    "etcd-memory-killed": ("monitoring/test_memory", "the kernel kills etcd"),
    "etcd-no-fault-tolerance": ("monitoring/test_warning_causes", "the third voter leaves"),
    "etcd-no-quorum": ("etcd_form", "a voter is cut off"),
    "etcd-no-updates": ("etcd/cluster/test_upgrade", "apt has only a newer series"),
    "etcd-removed": ("warnings_etcd", "etcdctl member remove"),
    "etcd-setting-ignored": (
        "etcd/local/test_changed_by_hand",
        "the unit sets one of keel's variables",
    ),
    "etcd-starting": ("monitoring/test_warning_causes", "the unit is activating"),
    "etcd-still-listed": (
        "etcd/cluster/test_member_removal",
        "a voter is removed without a quorum",
    ),
    "etcd-stranger": ("etcd/local/test_changed_by_hand", "a member is added to etcd's list"),
    "etcd-unguarded": ("etcd_refusals", "systemctl revert etcd"),
    "etcd-unit-changed": ("etcd_refusals", "a drop-in starts another program"),
    "etcd-unknown-here": ("etcd/local/test_changed_by_hand", "a voter joins while a disk is full"),
    "etcd-update": ("etcd/cluster/test_upgrade", "apt has a newer package"),
    "etcd-voter-silent": ("etcd/local/test_changed_by_hand", "another voter's etcd is stopped"),
    "etcd-voters-apart": ("monitoring/test_status_paths", "two voters behind NAT never meet"),
    "etcd-waits": ("etcd/local/test_changed_by_hand", "a running etcd is masked"),
    "file-exposed": ("warnings_node", "chmod and chown of keel's directory"),
    "firewall-saved": ("monitoring/test_status_paths", "the running rules are saved for the boot"),
    "firewall-unloaded": ("doctor/test_firewall", "the rules are flushed"),
    "heartbeat-failed": ("monitoring/test_heartbeat", "the server does not respond"),
    "host-name-unresolved": ("network/test_host_names", "a silent member's name has no address"),
    "hosts-outdated": ("node/test_hosts_file", "/etc/hosts is immutable"),
    "interface-changed": ("warnings_node", "ip link set down"),
    "interface-missing": ("warnings_node", "ip link delete"),
    "ipv4-overlap": ("network/test_ipv4", "a later network is inside the range"),
    "ipv4-range-differs": ("network/test_ipv4", "two specs have different ranges"),
    "ipv4-twice": ("network/test_ipv4", "two names give one address"),
    "join-unconfirmed": ("monitoring/test_warning_causes", "the confirmation is lost"),
    "key-rotation-open": ("lifecycle/test_rotate_key", "the command is killed"),
    "member-blocked": ("lifecycle/test_remove", "a member removes one that it did not admit"),
    "member-down": ("mesh_status", "a member is cut off"),
    "member-suspect": ("monitoring/test_warning_causes", "a member is cut off"),
    "mode-kept": ("monitoring/test_status", "a voter's mode is changed in its spec"),
    "name-twice": (
        "monitoring/test_warning_causes",
        "two nodes of one name join during a partition",
    ),
    "node-removed": ("warnings_network", "a removed member tries to join"),
    "package-unfinished": ("warnings_node", "apt stops after it has unpacked keel"),
    "path-mtu": ("warnings_network", "the link drops large packets"),
    "recovery-outdated": ("recovery/test_status", "the signer is off when the key is created"),
    "registrar-fails": ("services/test_status", "/etc/hosts is immutable"),
    "restore-unfinished": ("etcd/backup/test_restore", "a restore is killed"),
    "restored": ("etcd_life", "a member boots from an older disk"),
    "root-ends": ("monitoring/test_warning_hints", "almost ten years pass"),
    "root-not-valid": ("warnings_root", "the root expires while etcd serves"),
    "rotation-open": ("monitoring/test_warning_causes", "a rotation is left open for eight days"),
    "rotation-waits": ("monitoring/test_warning_causes", "a member is off during a rotation"),
    "service-ports-differ": ("services/test_status", "two specs have different ports"),
    "service-unhealthy": ("services", "an instance crashes"),
    "signer-lost": ("warnings_etcd", "the signer is switched off and removed"),
    "signer-moved": ("etcd/signer/test_move_and_replace", "a replaced signer boots again"),
    "signer-unexported": ("recovery/test_key_file", "the key is left on the founder"),
    "site-cut-off": ("home_outage", "the internet of two members fails"),
    "site-offline": ("home_outage", "the internet of two other members fails"),
    "snapshot-copy-unencrypted": ("etcd/backup/test_copies", "a recipient is added after a copy"),
    "snapshot-failed": ("etcd/backup/test_snapshots", "the disk is almost full"),
    "snapshot-not-copied": ("etcd/backup/test_copies", "age is not installed"),
    "snapshot-unreadable": ("etcd/backup/test_unreadable", "etcd's data has an unknown record"),
    "spec-invalid": ("warnings_node", "a value is mistyped"),
    "state-damaged": ("reconcile/test_repair_safety", "a state file is truncated"),
    "sync-failed": ("disk_full", "keel's file system is full"),
    "tend-silent": ("warnings_etcd", "a member's timers are stopped"),
    "unit-idle": ("warnings_node", "a unit is stopped, disabled or masked"),
    "window-open": ("monitoring/test_warning_causes", "the MTU is changed over SSH from a member"),
    "wireguard-key-twice": ("warnings_network", "a member boots with another member's key"),
}


def test_every_code_has_one_entry():
    parts = (mesh_entries, etcd_entries, note_entries, doctor_entries)
    assert sorted(code for part in parts for code in part.ENTRIES) == sorted(Code)


def test_every_warning_has_a_cause_and_no_entry_is_stale():
    assert sorted(CAUSES) == sorted(WARNINGS)


@pytest.mark.parametrize("code", CAUSES)
def test_the_module_that_causes_a_warning_checks_for_its_code(code):
    module, _ = CAUSES[code]
    directory = SCENARIOS if WARNINGS[code].severity is Severity.CRITICAL else FLOW_TESTS
    path = directory / f"{module}.py"
    assert path.exists(), f"{code} must be caused by a module in {directory}"
    assert f'"{code}"' in path.read_text()
