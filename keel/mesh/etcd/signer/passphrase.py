"""Turns a line that was typed, piped or saved into the passphrase of a signer's export.

Invariants:
(P1) A new export is encrypted with the canonical form of the line: UTF-8 in Unicode's normal form
     C, with plain spaces, and without a byte order mark, a line ending or blanks at either end.
     So the same words open the export, however they are entered.
(P2) A new passphrase has only characters that can be typed again.
(P3) Older exports were encrypted with the line exactly as it was read. So the forms that such an
     export could have used are tried after the canonical form.
"""

import locale
import re
import unicodedata

from keel.results.errors import Refused, UsageError
from keel.text.text_input import decode_text
from keel.values.types import Secret

MIN_CHARACTERS = 12
MAX_CHARACTERS = 64 * 1024  # the rest of a longer line is ignored
_REPLACEMENT = "\ufffd"  # what a program leaves in place of bytes that it could not decode


def for_new_export(entered: Secret) -> Secret:
    """Return the canonical passphrase (P1). Raise an error if the passphrase is unsuitable (P2)."""
    canonical = _canonical(_first_line(decode_text(entered.reveal(), "replace")))
    if _REPLACEMENT in canonical:
        raise UsageError(
            "the passphrase is not valid text. Save the file as UTF-8, or set the terminal to UTF-8"
        )
    if any(unicodedata.category(char) in ("Cc", "Cf") for char in canonical.replace("\t", "")):
        raise UsageError(
            "the passphrase contains an invisible character, which could not be typed again. "
            "An arrow key or text copied from a web page can add one"
        )
    if len(canonical) < MIN_CHARACTERS:
        raise Refused(
            "passphrase-short",
            f"a passphrase needs at least {MIN_CHARACTERS} characters, because anyone who has the"
            " export can try passphrases without limit",
            "use four or more random words",
        )
    return Secret(canonical.encode())


def candidates(entered: Secret) -> tuple[Secret, ...]:
    """Return the passphrases that an existing export may have, the most likely first (P3)."""
    raw = entered.reveal()
    line = _first_line(decode_text(raw, "replace"))
    by_locale = raw.decode(locale.getpreferredencoding(False), errors="replace")
    canonical = _canonical(line)
    typed = (canonical, line, unicodedata.normalize("NFD", canonical))
    forms = (
        *typed,
        *(f"{form}\r" for form in typed),  # standard input kept the CR of a CRLF
        _first_line(raw.decode(errors="replace")),  # as a file was read
        by_locale.partition("\n")[0],
        _canonical(_first_line(by_locale)),  # from a terminal that does not use UTF-8
        _canonical(_first_line(raw.decode("cp1252", errors="replace"))),  # from an old Notepad
    )
    return tuple(Secret(form.encode()) for form in dict.fromkeys(forms))


def _first_line(text: str) -> str:
    return re.split("[\r\n]", text[:MAX_CHARACTERS])[0]


def _canonical(line: str) -> str:
    """Apply the mapping of RFC 8265 for passwords, and remove blanks at either end."""
    spaced = "".join(" " if unicodedata.category(char) == "Zs" else char for char in line)
    return unicodedata.normalize("NFC", spaced).strip()
