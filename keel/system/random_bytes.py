"""The system's source of randomness. Flows get random bytes only through this adapter."""

import os

from keel.values.types import Secret


class SystemRandom:
    def bytes(self, size: int) -> bytes:
        return os.urandom(size)

    def rsa_key(self, bits: int) -> Secret:
        """Generate an RSA key. The imports are late, because a sync needs neither of them."""
        from cryptography.hazmat.primitives.asymmetric import rsa

        from keel.mesh.etcdpki.certs import key_pem

        return key_pem(rsa.generate_private_key(public_exponent=65537, key_size=bits))
