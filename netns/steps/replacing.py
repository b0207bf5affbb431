"""Runs `keel mesh recovery-key` and `keel mesh replace`, and checks the state that they leave.

A new machine has the name of the dead member, but its own host name. The lab knows an appliance by
its host name. So `machines` maps each member's name to the appliance that is this member.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS, SHORT_PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed, Report, ping
from netns.steps import etcdcluster, mesh
from netns.steps.writer import Writer

KEY_FILE = mesh.KEY_FILE
RECOVERY_FILES = "/var/lib/keel/mesh/recovery"
CREDENTIALS = "/etc/keel/credentials"
TRIED = "/root/tried.pem"
SURVIVING_PROGRAM = "surviving"
DYING_PROGRAM = "dying"
PINGS = 3

Say = Callable[[str], None]
Machines = Mapping[Name, Name]
Certificates = Mapping[str, str]
"""Certificates with their private keys in PEM, by a description."""


def create_key(lab: Lab, founder: Name, say: Say) -> str:
    """Return the operator's recovery key. A mesh without a key gets one, as the manual says."""
    if mesh.has_recovery_key(lab):
        return mesh.recovery_key(lab)
    begun = time.monotonic()
    done = lab.exec(founder, ["keel", "mesh", "recovery-key", KEY_FILE, "--json"])
    if not_reached := json.loads(done.stdout)["not_reached"]:
        raise Failed(f"the recovery files have not reached {not_reached}")
    say(f"`keel mesh recovery-key` took {time.monotonic() - begun:.1f} s")
    return mesh.take_key(lab, founder)


def bring_key(lab: Lab, name: Name, key: str) -> None:
    lab.put(name, KEY_FILE, key, mode=0o600)


def command(dead: Sequence[str]) -> list[str]:
    return ["keel", "mesh", "replace", *dead, "--key", KEY_FILE, "--yes"]


def replace(
    lab: Lab, survivor: Name, dead: Sequence[Name], say: Say, *, typed: Sequence[str] = ()
) -> dict[Name, str]:
    """Run `keel mesh replace`, and return the token for each name. Raises Failed.

    `typed` is how the command line names the dead members, if not by their names.
    """
    process = _start(lab, survivor, typed or dead, say)
    assert process.stderr
    for line in process.stderr:
        say(f"  {line.rstrip()}")
    output, _ = process.communicate(timeout=SHORT_PATIENCE_SECONDS)
    labelled = (line.partition(": ") for line in output.splitlines())
    tokens = {Name(name): token for name, _, token in labelled}
    if process.returncode != 0 or sorted(tokens) != sorted(dead):
        raise Failed(f"`keel mesh replace` exited with {process.returncode}, and printed {output}")
    return tokens


def interrupt(lab: Lab, survivor: Name, dead: Sequence[Name], after: str, say: Say) -> None:
    """Run `keel mesh replace`, and send it SIGKILL once it has printed `after`. Raises Failed."""
    process = _start(lab, survivor, dead, say)
    assert process.stderr
    for line in process.stderr:
        say(f"  {line.rstrip()}")
        if after in line:
            os.killpg(process.pid, signal.SIGKILL)
            break
    output, _ = process.communicate(timeout=SHORT_PATIENCE_SECONDS)
    if process.returncode != -signal.SIGKILL or output:
        raise Failed(f"`keel mesh replace` exited with {process.returncode} before it was killed")


def _start(lab: Lab, survivor: Name, dead: Sequence[str], say: Say) -> subprocess.Popen[str]:
    say(f"{survivor}# {' '.join(command(dead))}")
    limit = ["timeout", "--foreground", f"{PATIENCE_SECONDS:g}"]
    return lab.popen(survivor, [*limit, *command(dead)])


def provide(lab: Lab, name: Name, program: str) -> str:
    """Create a program's credentials, and return its certificate and key."""
    lab.exec(name, ["keel", "mesh", "etcd", "credentials", program, "--owner", "backup"])
    files = [f"{CREDENTIALS}/{program}/{file}" for file in ("cert.pem", "key.pem")]
    return lab.exec(name, ["cat", *files]).stdout


def certificates_that_die(
    lab: Lab, report: Report, name: Name, everyone: Sequence[Name], *, signer: Name
) -> Certificates:
    """Give a program on this member a certificate, and wait until keel has brought the signer's
    new copy to everyone. Returns that certificate and the member's own, which etcd accepts."""
    lab.exec(signer, etcdcluster.TEND)  # The next copy must not be that of an earlier change.
    outdated = _recovery_files(lab, signer)
    wait_for_copies(lab, everyone)
    program = provide(lab, name, DYING_PROGRAM)
    took = wait_for_copies(lab, everyone, outdated=outdated)
    report.note(f"every member has the signer's new copy {took:.0f} s after {name}'s certificate")
    own = lab.exec(name, ["sh", "-c", f'{etcdcluster.ENV}cat "$newest"']).stdout
    found = {f"{name}'s own certificate": own, f"the certificate of {name}'s program": program}
    for what, pem in found.items():
        report.expect(_accepts(lab, name, pem), f"etcd accepts {what}")
    return found


def wait_for_copies(lab: Lab, everyone: Sequence[Name], *, outdated: str = "") -> float:
    """Wait until the members have the same recovery files, and return the seconds waited."""

    def agree() -> bool:
        found = {_recovery_files(lab, name) for name in everyone}
        return len(found) == 1 and found != {outdated}

    return lab.wait(agree, PATIENCE_SECONDS, "every member to have the newest recovery files")


def _recovery_files(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["ls", RECOVERY_FILES]).stdout


def wait_for_a_write(lab: Lab, writer: Writer) -> None:
    """Wait until etcd acknowledges another one of the writer's writes."""
    before = writer.acked()
    lab.wait(lambda: writer.acked() > before, PATIENCE_SECONDS, f"a write through {writer.name}")


def expect_whole(lab: Lab, report: Report, machines: Machines) -> None:
    """Check that the members are healthy voters under these names, and warn of nothing."""
    appliances = list(machines.values())
    etcdcluster.wait_for_voters(lab, appliances)
    report.note("every member is a voter")
    etcdcluster.expect_one_cluster(lab, report, appliances, f"whole-{'-'.join(appliances)}")
    for member, appliance in machines.items():
        _expect_healthy(lab, report, member, appliance, sorted(machines))


def _expect_healthy(
    lab: Lab, report: Report, member: Name, appliance: Name, everyone: Sequence[Name]
) -> None:
    wanted = {"name": member, "voters": everyone, "warnings": [], "recoverable": True}
    try:
        lab.wait(lambda: _health(lab, appliance) == wanted, PATIENCE_SECONDS, "a healthy status")
    except TimeoutError:
        raise Failed(f"the status on {appliance} stays {_health(lab, appliance)}") from None
    report.note(f"the status on {appliance}: {wanted}")


def _health(lab: Lab, name: Name) -> dict[str, object]:
    found = mesh.status(lab, name)
    healthy = [one for one in found["etcd"]["members"] if one["healthy"]]
    return {
        "name": found["self"]["name"],
        "voters": sorted(one["name"] for one in healthy if one["role"] == "voter"),
        "warnings": [one["text"] for one in found["warnings"]],
        "recoverable": found["recovery"]["recoverable"],
    }


def expect_program_works(lab: Lab, report: Report, survivor: Name) -> None:
    """Write as the surviving program's user, with the files that keel maintains for it."""
    place = f"{CREDENTIALS}/{SURVIVING_PROGRAM}"
    argv = ["runuser", "-u", "backup", "--", "etcdctl", "--endpoints=https://[::1]:2379"]
    argv += [f"--cacert={place}/ca.pem", f"--cert={place}/cert.pem", f"--key={place}/key.pem"]
    argv += ["--dial-timeout=15s", "--command-timeout=30s", "put", "program", "works"]
    reply = lab.exec(survivor, argv).stdout
    report.expect(reply == "OK\n", f"the program on {survivor} writes with its credentials")


def expect_revoked(
    lab: Lab, report: Report, appliances: Iterable[Name], certificates: Certificates
) -> None:
    """Wait until each etcd rejects these certificates, while it accepts its member's own."""
    for name in appliances:
        for what, pem in certificates.items():
            rejected = partial(_rejects, lab, name, pem)
            lab.wait(rejected, PATIENCE_SECONDS, f"etcd on {name} to reject {what}")
            report.note(f"etcd on {name} rejects {what}")


def _rejects(lab: Lab, name: Name, pem: str) -> bool:
    return not _accepts(lab, name, pem) and etcdcluster.is_voter(lab, name)


def _accepts(lab: Lab, name: Name, pem: str) -> bool:
    lab.put(name, TRIED, pem, mode=0o600)
    argv = ["curl", "--silent", "--fail", "--max-time", "20"]
    argv += ["--cacert", "/etc/etcd/keel/trust.pem", "--cert", TRIED, "--key", TRIED]
    argv += ["--data", "{}", "https://[::1]:2379/v3/maintenance/status"]
    return lab.exec(name, argv, check=False).returncode == 0


def expect_locked_out(lab: Lab, report: Report, dead: Sequence[Name], machines: Machines) -> None:
    """Switch the dead machines on, and check that they reach no member through the mesh."""
    appliances = list(machines.values())
    before = etcdcluster.cluster(lab, appliances[0])
    addresses = [etcdcluster.address(lab, name) for name in appliances]
    report.expect(_reached(lab, appliances[0], addresses) == addresses, "a member reaches everyone")
    lab.start(*dead)
    for name in dead:
        has_peers = partial(_has_peers, lab, name)
        lab.wait(has_peers, PATIENCE_SECONDS, f"the old {name} to bring up its tunnels")
        reached = _reached(lab, name, addresses)
        report.expect(not reached, f"the old {name} runs again, and reaches {reached or 'nobody'}")
    after = etcdcluster.expect_one_cluster(lab, report, appliances, "locked-out")
    report.expect(after == before, "the old machines have not changed the cluster")


def _has_peers(lab: Lab, name: Name) -> bool:
    return bool(lab.exec(name, ["wg", "show", "keel0", "peers"], check=False).stdout)


def _reached(lab: Lab, source: Name, addresses: Iterable[str]) -> list[str]:
    return [one for one in addresses if ping(lab, source, one, PINGS, interval=0.2).times_ms]
