"""Measures the time to issue certificates, with keel and with the openssl command.

    python -m tests.etcdpki.bench

Prints the median CPU time in milliseconds as JSON, for keel and then for openssl. The time for
openssl includes starting the program, as it would if keel used the command. Nothing is asserted.
"""

import json
import resource
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

from keel.mesh import etcdpki
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdpki.crls import Reason, Revoked
from tests.etcdpki import make

ENTRIES = 10_000


def main() -> None:
    root, under = make.root(), make.intermediate()
    request = etcdpki.new_request(make.key("bench"), make.ADDRESS)
    revoked = [
        Revoked(
            serial=certs.format_serial(int.from_bytes(make.bytes_of(str(n), 20), "big") >> 1),
            reason=Reason.CESSATION,
            at=make.NOW,
        )
        for n in range(ENTRIES)
    ]
    with tempfile.TemporaryDirectory() as scratch:
        command = _Openssl(Path(scratch), revoked)
        rows: list[tuple[str, Callable[[], object], Callable[[], object], int]] = [
            ("a leaf", lambda: make.member(under), command.sign, 20),
            (
                "an intermediate",
                lambda: etcdpki.sign_intermediate(
                    root,
                    request,
                    address=make.ADDRESS,
                    number=1,
                    serial=make.serial("bench"),
                    now=make.NOW,
                ),
                command.sign,
                20,
            ),
            (
                f"a CRL of {ENTRIES}",
                lambda: crls.new_crl(root, revoked, number=1, now=make.NOW),
                command.revoke,
                3,
            ),
        ]
        found = {
            name: (_median(ours, times), _median(theirs, times))
            for name, ours, theirs, times in rows
        }
        print(json.dumps(found))


class _Openssl:
    """Measure the same operations with openssl, using a CA in a temporary directory."""

    def __init__(self, scratch: Path, revoked: list[Revoked]) -> None:
        self.scratch = scratch
        root = make.root()
        for name, raw in (
            ("root.pem", certs.pem(root.certificate)),
            ("root.key", root.key.reveal()),
            ("leaf.csr", etcdpki.new_request(make.key("bench"), make.ADDRESS)),
            ("number", b"01\n"),
        ):
            (scratch / name).write_bytes(raw)
        ends, when = f"{make.NOW + timedelta(days=365):%y%m%d%H%M%SZ}", f"{make.NOW:%y%m%d%H%M%SZ}"
        (scratch / "index").write_text(
            "".join(
                f"R\t{ends}\t{when},cessationOfOperation\t{each.serial.upper()}\tunknown\t/CN=x{n}\n"
                for n, each in enumerate(revoked)
            )
        )
        (scratch / "conf").write_text(
            "[ca]\ndefault_ca=c\n[c]\ndatabase=index\ncertificate=root.pem\nprivate_key=root.key\n"
            "crlnumber=number\ndefault_md=sha256\ndefault_crl_days=30\ncrl_extensions=e\n"
            "[e]\nauthorityKeyIdentifier=keyid\n"
        )

    def sign(self) -> None:
        self._run("x509 -req -inform der -in leaf.csr -CA root.pem -CAkey root.key -days 30")

    def revoke(self) -> None:
        self._run("ca -config conf -gencrl -out crl.pem")

    def _run(self, words: str) -> None:
        argv = ["openssl", *words.split()]
        subprocess.run(argv, cwd=self.scratch, check=True, capture_output=True)


def _median(act: Callable[[], object], times: int) -> float:
    taken = []
    for _ in range(times):
        started = _cpu()
        act()
        taken.append((_cpu() - started) * 1000)
    return statistics.median(taken)


def _cpu() -> float:
    """Return the CPU seconds of this process and its finished children."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + ended.ru_utime + ended.ru_stime


if __name__ == "__main__":
    main()
