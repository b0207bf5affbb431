"""Reads an endpoint with a host name, such as home.example.org:51820, as people type it."""

import re

from keel.values.types import NAME_DOMAIN, split_host_name


def is_host_name(text: str) -> bool:
    """Whether the text is meant as a host name and not as an IP address."""
    is_ipv6 = text.startswith("[") or (text.count(":") > 1 and "://" not in text)
    return not is_ipv6 and any(char.isalpha() for char in text.partition(":")[0])


def parse_host_name(text: str) -> str:
    """Return HOST-NAME:PORT in lower case and without a final dot, or raise ValueError."""
    match = re.fullmatch(r"([^:/]+?)\.?:0*([0-9]+)", text)
    if match is None:
        raise ValueError("expected ADDRESS:PORT or HOST-NAME:PORT, such as home.example.org:51820")
    name = match[1].lower()
    if not name.isascii():
        raise ValueError("write an international host name in its ASCII form, which has xn--")
    if name.rpartition(".")[2] in ("localhost", NAME_DOMAIN):
        raise ValueError(f"other nodes cannot reach {name} from outside the mesh")
    canonical = f"{name}:{match[2]}"
    split_host_name(canonical)
    return canonical
