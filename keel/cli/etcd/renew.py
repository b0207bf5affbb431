"""`keel mesh etcd renew` replaces this member's intermediate certificate before it is due."""

from contextlib import suppress

from keel.cli.command_types import Report, changes, report
from keel.formats import codec
from keel.mesh.etcd.ca import renew as renewal
from keel.mesh.etcdpki import certs
from keel.mesh.reconcile import tend
from keel.ports import Host
from keel.results.errors import Exit, LockHeld
from keel.results.outcome import Waiting

SCHEMA = "keel.renew/1"


@changes("keel mesh etcd renew")
def renew(host: Host) -> Report:
    """Renew this member's intermediate certificate now, with a new key.

    keel renews that certificate automatically. Use this command to get a full year of validity, for
    example before the signer is offline for a long time. The member also issues new certificates
    for its etcd. etcd is not restarted, and the certificates of programs do not change.

    The old certificate stays valid until it expires. If its key was stolen, remove this member with
    `keel mesh remove` and the recovery key instead.

    The exit status is 4 if the signer has not issued the certificate. keel then retries
    automatically.
    """
    result = renewal.renew_now(host)
    if isinstance(result, Waiting):
        pending = f"Not finished yet: {result.text}. keel retries automatically."
        return report(SCHEMA, pending, renewed=False, waiting=result.text, exit=Exit.INCOMPLETE)
    with suppress(LockHeld):  # The pass that is running installs the certificates.
        tend.tend(host)
    expiry = result.not_valid_after_utc
    text = f"Renewed the intermediate certificate. It is valid until {codec.time_text(expiry)}."
    return report(SCHEMA, text, renewed=True, serial=certs.serial_of(result), not_after=expiry)
