"""What the operator keeps outside the mesh: keys, exports, tokens and the names of files."""

import re
from collections import deque

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from keel.mesh.etcd.backup import snapshots
from tests.flow.replace import replace_kit

PASSPHRASE = "a passphrase for the simulation"
JOIN_SECONDS = 0.1
"""How long after `accept` the operator types `join`."""


class Missing(Exception):
    """A command needs something that the operator does not have."""


class Vault:
    def __init__(self, site):
        self._site = site
        self._serial = 0
        self.keys = [path for path in [replace_kit.key(site.world)] if path.exists()]
        self._key_files = []
        """The files in which commands have written these keys."""
        self.exports = []
        self.credentials = []
        self.tokens = deque()
        self.reconnections = deque()
        """The tokens that a relay's successor has printed, each with the machine that needs it."""
        self.invites = []
        self._origins = {}
        """The machine that has made each token, and the ID of its invite."""
        self.interrupted = None
        """The machine and the line of the last command, if that command was killed."""

    def fill_in(self, machine, line):
        """{b} is the name in the mesh of the machine b. The other placeholders are in `_value`."""
        return re.sub(r"\{(\w+)\}", lambda found: str(self._value(machine, found[1])), line)

    def type(self, machine, line, kill=None):
        """Fill in the placeholders, type the command, and keep what it has made."""
        line = self.fill_in(machine, line)
        result = self._site.type(machine, line, kill)
        if result.status is None:
            self.interrupted = (machine, line)
        self._keep(machine, line, result.document)
        return result

    def join(self, machine, token, kill=None, options=()):
        """Join with the token. An inviter behind NAT gets `accept` first, which waits for it."""
        site = self._site
        line = " ".join([replace_kit.join_line(site.world, machine, token), *options])
        inviter, invite = self._origins[token]
        if site.is_public(inviter) or not site.is_on(inviter) or not site.is_public(machine):
            return self.type(machine, line, kill)
        # A power cut on the inviter also ends `accept`.
        is_inviter_cut = kill is not None and kill.is_power_cut and kill.machine == inviter
        in_accept, in_join = (kill, None) if is_inviter_cut else (None, kill)
        joins = []
        site.clock.after(JOIN_SECONDS, lambda: joins.append(self.type(machine, line, in_join)))
        site.type(inviter, f"mesh accept {invite} {site.endpoint_of(machine)}", in_accept)
        site.clock.sleep(JOIN_SECONDS)  # A refused `accept` has not waited.
        return joins[0]

    def _keep(self, machine, line, document):
        for made in (document, *document.get("tokens", ())):
            if not (token := made.get("token")) or token in self.tokens:
                continue
            self.invites.append(made["invite"])
            self._origins[token] = (machine, made["invite"])
            if line.startswith("mesh join"):
                member = self._site.machine_called(made["name"], on=machine)
                self.reconnections.append((member, token))
            else:
                self.tokens.append(token)
        first_key = self._site.nodes[machine].host.paths.first_recovery_key
        if line.startswith("mesh create") and first_key.exists():
            self._key_files.append(first_key)
        root = self._site.nodes[machine].root
        files = {"recovery-key": self._key_files, "export": self.exports, "--out": self.credentials}
        for option, kept in files.items():
            for name in re.findall(rf"{option} {root}/(new-\d+)", line):
                if (root / name).exists() and root / name not in kept:
                    kept.append(root / name)
        self._copy_keys()

    def _copy_keys(self):
        known = {key.read_text() for key in self.keys}
        for text in (file.read_text() for file in self._key_files if file.exists()):
            if text not in known:
                known.add(text)
                self.keys.append(self._site.world.scratch() / f"key-{len(self.keys)}")
                self.keys[-1].write_text(text)

    def delete_key_files(self):
        """Delete the keys on the machines, as the commands have asked. The vault has copies."""
        for file in self._key_files:
            file.unlink(missing_ok=True)

    def _value(self, machine, placeholder):
        site = self._site
        match placeholder:
            case "new":
                self._serial += 1
                return site.nodes[machine].root / f"new-{self._serial}"
            case "key":
                return self._recovery_key(machine)
            case "export":
                return _last(self.exports)
            case "passphrase":
                file = site.world.scratch() / "passphrase"
                file.write_text(PASSPHRASE)
                return file
            case "fingerprint":
                root = x509.load_pem_x509_certificate(_last(self._roots()).read_bytes())
                return root.fingerprint(hashes.SHA256()).hex(":").upper()
            case "invite":
                return _last(self.invites)
            case "copy":
                return _last(list(site.backups.originals))
            case "snapshot":
                host = site.nodes[machine].host
                return snapshots.path(host, _last(snapshots.stored(host)[:1]).taken)
            case _:
                return site.name_of(placeholder, on=machine)

    def _roots(self):
        return [path / "ca.pem" for path in self.credentials if (path / "ca.pem").exists()]

    def _recovery_key(self, machine):
        """Return the key whose public part the node's status shows."""
        node = self._site.node_of(machine)
        wanted = node and node.view.recovery_key
        return _last([key for key in self.keys if wanted and wanted.recipient in key.read_text()])


def _last(things):
    if not things:
        raise Missing
    return things[-1]
