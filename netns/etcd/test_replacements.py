"""Replaces the CRL and the certificate of a running etcd while clients keep connecting.

The process that writes a file, with keel's own code, is killed repeatedly in the middle of the
write. Each new certificate has a new key, and etcd must serve it without a restart.

No handshake may be refused, with one exception. etcd reads the file twice, for the certificate and
for the key, and a handshake fails if the file is replaced between the two reads.
"""

from __future__ import annotations

import http.client
import os
import signal
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from keel.mesh.etcdpki import Credential, encode_credential, member_leaf
from keel.mesh.etcdpki.certs import der
from keel.mesh.etcdpki.crls import new_crl
from keel.system.files import DurableFiles
from netns.etcd.cluster import NOW, Member, Network, address, from_inside, until
from netns.machines.process import SHORT_PATIENCE_SECONDS
from tests.etcdpki import make as pki

REPLACEMENTS = int(os.environ.get("KEEL_REPLACEMENTS", "20"))
PER_SECOND = 50
AT_ONCE = 4
"""Several clients share the rate, so that one slow response does not lower the rate."""
EACH = PER_SECOND
"""The handshakes between two replacements. A count keeps the test independent of the machine's
speed. The test prints the rate that it reached.
"""
KILLED_AFTER = (0.0, 0.001, 0.002, 0.004, 0.008, 0.016)
"""The delays in seconds before the writer is killed, chosen to hit different system calls."""

WRITER = """
import sys
from pathlib import Path
from keel.system.files import DurableFiles
files, path, data = DurableFiles(), Path(sys.argv[1]), Path(sys.argv[2]).read_bytes()
print("ready", flush=True)
while True:
    files.write(path, data)
"""


@dataclass
class Handshakes:
    """New connections to one member's client port, each with one request."""

    answers: list[str] = field(default_factory=list)
    """One entry per handshake: the error, or "" on success."""

    @property
    def made(self) -> int:
        return len(self.answers)

    @property
    def refused(self) -> list[str]:
        return [error for error in self.answers if error]


@contextmanager
def handshakes(member: Member) -> Iterator[Handshakes]:
    counted, stopped = Handshakes(), threading.Event()
    context = ssl.create_default_context(cafile=member.files.trust)
    context.load_cert_chain(member.files.client)

    def once() -> str:
        connection = http.client.HTTPSConnection(
            member.address.compressed, 2379, timeout=SHORT_PATIENCE_SECONDS, context=context
        )
        try:
            connection.request("GET", "/version")
            answer = connection.getresponse()
            return "" if answer.status == http.client.OK else f"status {answer.status}"
        except (OSError, http.client.HTTPException) as error:
            return f"{type(error).__name__}: {error}"
        finally:
            connection.close()

    def run() -> None:
        due = time.monotonic()
        while not stopped.is_set():
            counted.answers.append(once())
            due = max(due + AT_ONCE / PER_SECOND, time.monotonic() - 1)
            stopped.wait(max(0.0, due - time.monotonic()))

    threads = [
        threading.Thread(target=from_inside, args=(member, run), daemon=True)
        for _ in range(AT_ONCE)
    ]
    for thread in threads:
        thread.start()
    yield counted
    stopped.set()
    for thread in threads:
        thread.join(SHORT_PATIENCE_SECONDS)


def replace_with_kill(path: Path, data: bytes, after_seconds: float) -> None:
    """Kill a process that writes the file in a loop, then write the file as keel's retry would."""
    wanted = path.with_name("wanted")
    wanted.write_bytes(data)
    writer = subprocess.Popen(
        [sys.executable, "-c", WRITER, str(path), str(wanted)], stdout=subprocess.PIPE
    )
    assert writer.stdout is not None
    assert writer.stdout.readline() == b"ready\n"
    time.sleep(after_seconds)
    writer.send_signal(signal.SIGKILL)
    assert writer.wait(SHORT_PATIENCE_SECONDS) == -signal.SIGKILL
    writer.stdout.close()
    DurableFiles().write(path, data)


def renewed(number: int) -> Credential:
    under = pki.intermediate(pki.root(now=NOW), address=address("a"), now=NOW)
    key = pki.key(f"renewed {number}")
    serial = pki.serial(f"renewed {number}")
    leaf = member_leaf(under, key=key, address=address("a"), serial=serial, now=NOW)
    return Credential(leaf=leaf, chain=(under.certificate,), key=key)


def made(counted: Handshakes, number: int) -> bool:
    return counted.made >= number


def test_no_handshake_is_refused_while_crl_and_leaf_are_replaced_with_kills(
    cluster: Network,
) -> None:
    a = cluster.members["a"]
    process = a.process
    cluster.client("a").put(b"key", b"value")
    begun = time.monotonic()
    with handshakes(a) as counted:
        for number in range(REPLACEMENTS):
            crl = new_crl(cluster.root, (), number=number + 2, now=NOW)
            replace_with_kill(a.scratch / "crl.der", crl, KILLED_AFTER[number % 6])
            until(partial(made, counted, EACH * (number + 1)))
            if number % 5 == 0:
                credential = renewed(number)
                data = encode_credential(credential).reveal()
                for path in (a.files.member, a.scratch / "server.pem"):
                    replace_with_kill(path, data, KILLED_AFTER[(number // 5) % 6])
                shown = from_inside(a, cluster.client("a").served)
                assert set(shown) == {der(credential.leaf)}
    pace = counted.made / (time.monotonic() - begun)
    print(f"{counted.made} handshakes, {pace:.0f} per second, {REPLACEMENTS} CRLs and")
    print(f"{-(-REPLACEMENTS // 5)} certificates replaced, {len(counted.refused)} refused")
    between_reads = a.log.read_text().count("private key does not match public key")
    assert len(counted.refused) == between_reads <= AT_ONCE, counted.refused
    assert a.process is process
    assert process is not None
    assert process.poll() is None
    assert cluster.client("b").get(b"key") == b"value"
