"""The first lines by which keel recognizes the format of an encrypted copy.

Every process of keel loads this module, so it must import nothing that is slow to load.
"""

from keel.spec.recipient import Format

SEALED_MAGIC = b"keel sealed 1\n"
FIRST_LINES = {
    SEALED_MAGIC: Format.SEALED,
    b"age-encryption.org/v1\n": Format.AGE,
    b"-----BEGIN AGE ENCRYPTED FILE-----": Format.AGE,
}
