"""The real age for a simulated node, and real keys for it."""

import subprocess

from keel.ports import Completed
from keel.spec.recipient import parse_recipient


def really(call):
    """Run the program without a terminal, so that age cannot ask for a passphrase."""
    done = subprocess.run(
        call.argv, input=call.stdin, capture_output=True, check=False, start_new_session=True
    )
    return Completed(returncode=done.returncode, stdout=done.stdout, stderr=done.stderr)


def output_of(*argv):
    return subprocess.run(argv, input="", capture_output=True, text=True, check=True).stdout


def ssh_key(file, passphrase=""):
    output_of("ssh-keygen", "-t", "ed25519", "-a", "1", "-N", passphrase, "-f", file)
    return parse_recipient(file.with_suffix(".pub").read_text())


def age_key(file):
    output_of("age-keygen", "-o", file)
    return output_of("age-keygen", "-y", file).strip()
