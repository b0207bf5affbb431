"""Runs third-party linters over good and deliberately wrong certificates and CRLs.

    python -m tests.etcdpki.linters --out DIRECTORY --need openssl zlint pkilint [--pkilint ENV]

Writes a directory for each case. Every good certificate and CRL must pass all three linters. A
wrong one must fail the linters that its defect names; the result of the other linters is ignored. A
requested linter that is missing, or that checked no file, is a failure.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdpki.certs import Algorithm, Authority
from keel.mesh.etcdpki.crls import Reason, Revoked
from keel.mesh.etcdpki.profile import CertificateKind
from tests.etcdpki import make
from tests.etcdpki.defects import CERTIFICATES, OPENSSL, PKILINT, PKILINT_CHAIN, ZLINT, Chain

ALL = frozenset({OPENSSL, ZLINT, PKILINT, PKILINT_CHAIN})
CRL_LINTERS = frozenset({OPENSSL, ZLINT, PKILINT})
SOURCES = "RFC5280,RFC5480,RFC5891,Community"  # zlint's full set holds web PKI rules
WEB = "e_cab_"  # web PKI rules for CRLs, which zlint 3.6 runs whatever sources are asked for


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """One linter over the files of one case, and whether it has to complain."""

    case: str
    linter: str
    arguments: Sequence[str]
    complains: bool = False


def good_chains() -> Iterator[tuple[str, Chain]]:
    """Return the good chains.

    They cover each kind of certificate, a renewed intermediate of a second generation, a
    certificate whose life is cut short by its issuer, and a generation with another algorithm.
    """
    one, two = make.root(), make.root(generation=2)
    other = make.root(generation=3, algorithm=Algorithm.RSA4096)
    late = one.certificate.not_valid_after_utc - timedelta(days=5)
    members = {
        "first": (one, make.intermediate(one), make.NOW),
        "second generation": (two, make.intermediate(two, number=2), make.NOW),
        "rsa": (other, make.intermediate(other), make.NOW),
        "clipped": (one, make.intermediate(one, number=9, now=late), late),
    }
    for name, (root, under, now) in members.items():
        for kind, factory in (
            (CertificateKind.MEMBER, make.member),
            (CertificateKind.CLIENT, make.client),
        ):
            leaf = factory(under, now=now).leaf
            yield f"good {name} {kind}", Chain(root.certificate, under.certificate, leaf, kind)


def good_crls() -> Iterator[tuple[str, Authority, bytes]]:
    root, two = make.root(), make.root(generation=2)
    other = make.root(generation=3, algorithm=Algorithm.RSA4096)
    entries = [
        Revoked(
            serial=certs.format_serial(int.from_bytes(make.serial(reason), "big") >> 1),
            reason=reason,
            at=make.NOW - timedelta(days=1),
        )
        for reason in Reason
    ]
    for name, signer, revoked in (
        ("empty", root, []),
        ("every reason", root, entries),
        ("second generation", two, entries),
        ("rsa", other, entries),
    ):
        yield f"good crl {name}", signer, crls.new_crl(signer, revoked, number=7, now=make.NOW)


def write_chain(out: Path, case: str, chain: Chain, linters: frozenset[str]) -> list[Run]:
    """Files of one chain, and the runs over them for these linters."""
    place = _place(out, case)
    for name in ("root", "intermediate", "leaf"):
        (out / place / f"{name}.pem").write_bytes(certs.pem(getattr(chain, name)))
    when = int(chain.leaf.not_valid_before_utc.timestamp()) + 7200
    purposes = (
        ["sslclient"] if chain.leaf_kind is CertificateKind.CLIENT else ["sslserver", "sslclient"]
    )
    root, middle, leaf = (f"{place}/{name}.pem" for name in ("root", "intermediate", "leaf"))
    runs = [_run(case, OPENSSL, *_verify(place, when, purpose)) for purpose in purposes]
    for file in (root, middle, leaf):
        runs += [_run(case, ZLINT, file), _run(case, PKILINT, "cert", file)]
    runs += [_run(case, PKILINT_CHAIN, "chain", *pair) for pair in ((root, middle), (middle, leaf))]
    return [run for run in runs if run.linter in linters]


def write_crl(
    out: Path, case: str, root: Authority, raw: bytes, linters: frozenset[str]
) -> list[Run]:
    """Files of one CRL beside its root and an intermediate that it does not revoke."""
    place = _place(out, case)
    under = make.intermediate(root).certificate
    pem = x509.load_der_x509_crl(raw).public_bytes(serialization.Encoding.PEM)
    (out / place / "crl.pem").write_bytes(pem)
    (out / place / "root.pem").write_bytes(certs.pem(root.certificate))
    (out / place / "intermediate.pem").write_bytes(certs.pem(under))
    runs = {
        OPENSSL: _run(case, OPENSSL, *_verify_revocation(place)),
        ZLINT: _run(case, ZLINT, f"{place}/crl.pem"),
        PKILINT: _run(case, PKILINT, "crl", "-t", "ARL", "-p", "PKIX", f"{place}/crl.pem"),
    }
    return [run for linter, run in runs.items() if linter in linters]


def write_all(out: Path) -> list[Run]:
    """Every case, and what is to be run over it."""
    runs: list[Run] = []
    for case, chain in good_chains():
        runs += write_chain(out, case, chain, ALL)
    for case, signer, raw in good_crls():
        runs += write_crl(out, case, signer, raw, CRL_LINTERS)
    for defect in CERTIFICATES:
        made = write_chain(out, defect.name, defect.chain(), defect.linters)
        runs += _expect_complaints(made, defect.kind)
    revoked = make.intermediate().certificate
    entry = Revoked(serial=certs.serial_of(revoked), reason=Reason.CESSATION, at=make.NOW)
    raw = crls.new_crl(make.root(), [entry], number=7, now=make.NOW)
    made = write_crl(out, "crl that revokes", make.root(), raw, frozenset({OPENSSL}))
    return [*runs, *(replace(run, complains=True) for run in made)]


def _expect_complaints(runs: list[Run], kind: CertificateKind) -> list[Run]:
    """Select the runs that check the wrong certificate.

    For openssl that is the run for a server, or for a client if the certificate is a client's. For
    a linter it is the run over the certificate's file.
    """
    file = {CertificateKind.ROOT: "root", CertificateKind.INTERMEDIATE: "intermediate"}.get(
        kind, "leaf"
    )
    return [
        replace(run, complains=True)
        for run in runs
        if (
            run.arguments[-1].endswith(f"/{file}.pem")
            if run.linter != OPENSSL
            else "sslserver" in run.arguments or kind is CertificateKind.CLIENT
        )
    ]


def _verify(place: str, when: int, purpose: str) -> list[str]:
    files = ["-CAfile", f"{place}/root.pem", "-untrusted", f"{place}/intermediate.pem"]
    rest = ["-purpose", purpose, f"{place}/leaf.pem"]
    return ["verify", "-x509_strict", "-attime", str(when), *files, *rest]


def _verify_revocation(place: str) -> list[str]:
    when = str(int(make.NOW.timestamp()) + 60)
    files = [
        "-CAfile",
        f"{place}/root.pem",
        "-CRLfile",
        f"{place}/crl.pem",
        f"{place}/intermediate.pem",
    ]
    return ["verify", "-x509_strict", "-attime", when, "-crl_check", *files]


def _run(case: str, linter: str, *arguments: str) -> Run:
    return Run(case=case, linter=linter, arguments=arguments)


def _place(out: Path, case: str) -> str:
    place = re.sub(r"[^a-z0-9]+", "-", case.lower())
    (out / place).mkdir(parents=True)
    return place


def faults(runs: Sequence[Run], out: Path, needed: str, pkilint: Path) -> list[str]:
    """Return one line for each run in which this linter gave an unexpected result."""
    mine = [run for run in runs if run.linter.split("-")[0] == needed]
    program = str(pkilint / "bin/python") if needed == PKILINT else needed
    if not mine or shutil.which(program) is None:
        return [f"{needed}: not here, or nothing to look at"]
    complaints = _complaints(mine, out, needed, program)
    return [
        f"{run.linter}: {run.case}: wanted {'a' if run.complains else 'no'} complaint: {text!r}"
        for run, text in zip(mine, complaints, strict=True)
        if bool(text) != run.complains
    ]


def _complaints(runs: Sequence[Run], out: Path, needed: str, program: str) -> list[str]:
    """Return the linter's output for each run. An empty text means no complaint."""
    if needed == OPENSSL:
        done = [_process(out, program, *run.arguments) for run in runs]
        return [each.stderr + each.stdout if each.returncode else "" for each in done]
    if needed == ZLINT:
        results = [
            _process(out, program, "-includeSources", SOURCES, *run.arguments) for run in runs
        ]
        return [_bad(json.loads(each.stdout)) for each in results]
    # One process does all runs, because starting it takes almost a second.
    script = Path(__file__).with_name("pkilint_all.py").resolve()
    asked = json.dumps([run.arguments for run in runs])
    answer: list[str] = json.loads(_process(out, program, str(script), asked=asked).stdout)
    return answer


def _bad(results: dict[str, dict[str, str]]) -> str:
    bad = {name for name, each in results.items() if each["result"] in ("warn", "error", "fatal")}
    return ", ".join(sorted(name for name in bad if not name.startswith(WEB)))


def _process(
    out: Path, program: str, *arguments: str, asked: str | None = None
) -> subprocess.CompletedProcess[str]:
    argv = [program, *arguments]
    return subprocess.run(argv, cwd=out, input=asked, capture_output=True, text=True, check=False)


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="linters", description=__doc__)
    parser.add_argument("--out", type=Path, required=True, help="an empty or absent directory")
    parser.add_argument("--need", nargs="+", choices=[OPENSSL, ZLINT, PKILINT], required=True)
    parser.add_argument("--pkilint", type=Path, default=Path("/nonexistent"), metavar="ENVIRONMENT")
    options = parser.parse_args(argv)
    runs = write_all(options.out)
    wrong = [
        line for one in options.need for line in faults(runs, options.out, one, options.pkilint)
    ]
    print(f"{len(runs)} runs over {len({run.case for run in runs})} cases in {options.out}")
    print("".join(f"FAILED {line}\n" for line in wrong), end="")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
