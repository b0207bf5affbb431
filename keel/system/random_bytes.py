"""The only place where keel takes unpredictable bytes."""

import os

from keel.types import Secret


class SystemRandom:
    def bytes(self, size: int) -> bytes:
        return os.urandom(size)

    def rsa_key(self, bits: int) -> Secret:
        """A new RSA key as PKCS #8 PEM; takes seconds."""
        from cryptography.hazmat.primitives.asymmetric import rsa  # sync does without it

        from keel.mesh.etcdpki.certs import key_pem

        return key_pem(rsa.generate_private_key(public_exponent=65537, key_size=bits))
