"""Converts YAML to a Spec and back.

Unknown keys are rejected. The first error raises a SpecError with the setting's dotted path and its
line. The message quotes the value, unless the value may be a secret.
"""

import json
import re
from collections.abc import Callable, Mapping
from enum import StrEnum
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

from msgspec import Struct

from keel.formats import codec
from keel.results.errors import SpecError
from keel.spec import model, service_values
from keel.spec.host_names import is_host_name, parse_host_name
from keel.spec.model import MAX_KEEP
from keel.spec.recipient import parse_recipient
from keel.values.record_types import replace
from keel.values.types import (
    MAX_HOST_NAMES,
    Endpoint,
    Mode,
    NodeName,
    parse_interface,
    parse_ipv4_range,
    parse_name,
)

_INTERFACE = re.compile(r"keel[a-zA-Z0-9]{0,11}")  # IFNAMSIZ leaves 15 characters
_HOST = re.compile(r"[\w-]+(\.[\w-]+)*\.?")
_SERVICE_URL = re.compile(r"[a-zA-Z0-9]{1,32}://.+")
_NOT_IN_MAIL = re.compile(r"[ \[\]()<>:;\\]")  # the syntax of a header, not of an address
_ADDRESS_LITERAL = re.compile(r"\[[\w.:]+\]")  # as in ops@[192.0.2.1]
_SECRET_KEYS = frozenset({"url", "argv", "heartbeat"})
_ETCD = model.Etcd()
MAX_KEEPALIVE = 25  # after 25 s without a packet, keel suspects that a member is down

S = TypeVar("S", bound=Struct)
Reader = Callable[[object, str], Any]
"""Checks and converts a value. The second argument is the value's dotted path."""


@lru_cache(maxsize=8)
def parse_spec(raw: bytes, *, file: Path | None = None) -> model.Spec:
    """Parse a spec. The result is cached, because YAML is slow and the spec is read very often."""
    from keel.spec import yaml_text  # a pass normally reads the cached spec, and needs no YAML

    try:
        return spec_of(yaml_text.load(raw))
    except SpecError as error:
        problem = error.problem
        if error.where:  # the YAML itself is valid
            problem = yaml_text.add_line(yaml_text.decode(raw), error.where, problem)
        raise SpecError(yaml_text.hide_urls(error.where), problem, file=file) from error.__cause__


def render_spec(spec: model.Spec) -> str:
    """Return the spec as YAML with all defaults filled in. The text parses to the same values."""
    from keel.spec import yaml_text

    return yaml_text.dump(as_document(spec))


def as_document(spec: model.Spec) -> dict[str, Any]:
    """Return the spec as plain values with the structure of the file, as `--json` prints it."""
    document: dict[str, Any] = codec.to_json(spec)
    del document["unread"], document["installation"]["stated"], document["etcd"]["stated_defaults"]
    wireguard = document["network"]["wireguard"]
    wireguard["endpoints"] = wireguard.pop("host_names") + wireguard["endpoints"]
    return document


def spec_of(value: object) -> model.Spec:
    """Build the spec from the plain values of its YAML."""
    spec = _section(model.Spec(), value, "")
    installation = replace(spec.installation, stated="mode" in _stated(value, "installation"))
    inheritable = {"quota_mb", "election_ms"}.intersection(_stated(value, "etcd"))
    defaults = (name for name in inheritable if getattr(spec.etcd, name) == getattr(_ETCD, name))
    etcd = replace(spec.etcd, stated_defaults=frozenset(defaults))
    network = replace(spec.network, wireguard=_separate_host_names(spec.network.wireguard))
    return replace(spec, installation=installation, network=network, etcd=etcd)


def _stated(document: object, section: str) -> list[str]:
    """Return the keys that have a value in this section of a valid spec."""
    given = document.get(section) if isinstance(document, Mapping) else None
    return [key for key, value in (given or {}).items() if value is not None]


def _separate_host_names(wireguard: model.WireGuardSpec) -> model.WireGuardSpec:
    """The file has one list for addresses and host names. The model has two."""
    entries: tuple[Endpoint | str, ...] = wireguard.endpoints
    return replace(
        wireguard,
        endpoints=tuple(entry for entry in entries if isinstance(entry, Endpoint)),
        host_names=tuple(entry for entry in entries if isinstance(entry, str)),
    )


def _section(default: S, value: object, path: str) -> S:
    """Return a copy of `default` with the values that this section of the spec sets."""
    below = f"{path}." if path else ""
    known = [key.removeprefix(below).partition(".")[0] for key in READERS if key.startswith(below)]
    given = _mapping({} if value is None else value, path, tuple(dict.fromkeys(known)))
    values = {}
    for name, item in given.items():
        if item is not None:
            where = below + name
            read = READERS.get(where) or partial(_section, getattr(default, name))
            values[name] = read(item, where)
    return replace(default, **values)


def _mapping(value: object, path: str, keys: tuple[str, ...]) -> Mapping[str, Any]:
    if not isinstance(value, Mapping):
        lacks_space = isinstance(value, str) and ":" in value
        hint = ". Put a space after the colon" if lacks_space else " of keys to values"
        raise SpecError(path, f"expected a mapping{hint}")
    for key, item in value.items():
        if key not in keys and _may_be_secret(item, keys):
            raise SpecError(
                path,
                "unknown key, which is not shown because it may be part of a secret. Put a space"
                f" after a key's colon, and put a URL in quotes. Valid keys: {', '.join(keys)}",
            )
        if not isinstance(key, str):
            raise SpecError(path, f"{_quote(key)} is not a key. Valid keys: {', '.join(keys)}")
        if key not in keys:
            where = f"{path}.{key}" if path else key
            if "." in key and any(f"{known}.".startswith(f"{where}.") for known in READERS):
                raise SpecError(where, _how_to_nest(key))
            raise SpecError(where, f"unknown key. Valid keys: {', '.join(keys)}")
    return value


def _may_be_secret(item: object, keys: tuple[str, ...]) -> bool:
    """Whether an unknown key with the value `item` may really be a piece of a secret.

    Inside YAML's braces, a comma in a URL or a missing space after a colon turns the text that
    follows into a key with no value.
    """
    return item is None and not _SECRET_KEYS.isdisjoint(keys)


def _how_to_nest(dotted: str) -> str:
    """Explain a key that is spelled as in the manual. Its value may be secret, and is left out."""
    *sections, name = dotted.split(".")
    nested = f"{name}: VALUE"
    for section in reversed(sections):
        nested = f"{section}: {{{nested}}}"
    return (
        f"a dot in a setting's name stands for one level of nesting. Write `{nested}`, or indent"
        f" `{name}:` on a line below `{sections[-1]}:`"
    )


def _quote(value: object) -> str:
    """Format a value for an error message, with invisible characters escaped."""
    try:
        text = json.dumps(value, default=str, skipkeys=True)
    except ValueError:  # Python does not print a number of more than 4300 digits
        return "a huge number"
    import textwrap  # slow to import, and seldom needed

    from keel.spec.yaml_text import hide_urls

    return textwrap.shorten(hide_urls(text), 80, placeholder="...")


def _text(value: object, path: str) -> str:
    if isinstance(value, list):
        raise SpecError(path, "expected a single string, not a list")
    if not isinstance(value, str):
        raise SpecError(path, "expected a string. Put the value in quotes")
    if re.search("[\0\ud800-\udfff]", value):
        raise SpecError(path, "a string must not contain U+0000 or half of a surrogate pair")
    return value


def _word(value: object, path: str) -> str:
    """Read a string and strip its blanks, which pasting or a block scalar may have added."""
    return _text(value, path).strip()


def _parse(parse: Callable[[str], Any], value: object, path: str) -> Any:
    try:
        return parse(_word(value, path))
    except ValueError as error:
        raise SpecError(path, f"{_quote(value)}: {error}") from error


def _recipient(value: object, path: str) -> str:
    """The message leaves the value out, because the value may be a private key."""
    try:
        return parse_recipient(_text(value, path))
    except ValueError as error:
        raise SpecError(path, str(error)) from error


def _name(value: object, path: str) -> NodeName:
    """Read a node's name. Case is ignored, as it is in the host name, which is the default."""
    name: NodeName = _parse(lambda text: parse_name(text.lower()), value, path)
    return name


def _interface(value: object, path: str) -> str:
    name = _word(value, path)
    if not _INTERFACE.fullmatch(name):
        fault = f'expected "keel" followed by up to 11 letters or digits, not {_quote(name)}'
        raise SpecError(path, fault)
    return name


def _number(low: int, high: int, value: object, path: str) -> int:
    if type(value) is not int or not low <= value <= high:
        fault = f"expected a number from {low} to {high}, not {_quote(value)}"
        quoted = isinstance(value, str) and value.isdecimal()
        raise SpecError(path, f"{fault}. Remove the quotes" if quoted else fault)
    return value


def _choice(kind: type[StrEnum], value: object, path: str) -> StrEnum:
    word = _keyword(value)
    if word not in list(kind):
        raise SpecError(path, f"expected one of {', '.join(kind)}, not {_quote(value)}")
    return kind(word)


def _switch(value: object, path: str) -> StrEnum:
    """Tools that use YAML 1.1, such as Ansible, rewrite `on` and `off` as true and false."""
    if isinstance(value, bool):
        return model.Switch.ON if value else model.Switch.OFF
    return _choice(model.Switch, value, path)


def _tcp_bound(value: object, path: str) -> StrEnum:
    """As for a switch, false stands for `off`."""
    return model.TcpBound.OFF if value is False else _choice(model.TcpBound, value, path)


def _keyword(value: object) -> str:
    """Normalize `Cloud-Advanced` to `cloud_advanced`. A value that is not a string gives ""."""
    return value.strip().lower().replace("-", "_") if isinstance(value, str) else ""


def _list(read: Reader, value: object, path: str) -> tuple[Any, ...]:
    if not isinstance(value, list):
        raise SpecError(path, "expected a list. Put even a single entry in brackets: [...]")
    return tuple(read(entry, f"{path}[{number}]") for number, entry in enumerate(value))


def _endpoint(value: object, path: str) -> Endpoint | str:
    if is_host_name(_word(value, path)):
        return str(_parse(parse_host_name, value, path))
    endpoint: Endpoint = _parse(Endpoint.parse, value, path)
    if endpoint.is_special():
        raise SpecError(path, f"other nodes cannot reach {endpoint.host}")
    return endpoint


def _endpoints(value: object, path: str) -> tuple[Endpoint | str, ...]:
    endpoints = _list(_endpoint, value, path)
    if len(endpoints) > model.MAX_ENDPOINTS:
        raise SpecError(path, f"expected at most {model.MAX_ENDPOINTS} endpoints")
    if sum(isinstance(entry, str) for entry in endpoints) > MAX_HOST_NAMES:
        raise SpecError(path, f"expected at most {MAX_HOST_NAMES} endpoints with a host name")
    if len(set(endpoints)) != len(endpoints):
        raise SpecError(path, "an endpoint is listed twice")
    return endpoints


def _bridges(value: object, path: str) -> tuple[str, ...]:
    """The result is sorted, so that another order is no change of the network."""
    names = _list(partial(_parse, parse_interface), value, path)
    if len(names) > model.MAX_BRIDGES:
        raise SpecError(path, f"expected at most {model.MAX_BRIDGES} bridges")
    for name in names:
        if name == "lo" or _INTERFACE.fullmatch(name):
            raise SpecError(path, f"expected a bridge of containers, not {_quote(name)}")
    return tuple(sorted(set(names)))


def _tagged(value: object, path: str, **kinds: tuple[type, str, Reader]) -> Any:
    """Read a mapping with `type` and one more key. `kinds` has each type's class, key, reader."""
    kind = _keyword(value.get("type")) if isinstance(value, Mapping) else ""
    if kind not in kinds:
        raise SpecError(f"{path}.type", f"expected one of {', '.join(kinds)}")
    cls, key, read = kinds[kind]
    given = _mapping(value, path, ("type", key)).get(key)
    if given is None:
        raise SpecError(f"{path}.{key}", "this key is missing")
    return cls(**{key: read(given, f"{path}.{key}")})


def _directory(value: object, path: str) -> str:
    directory = _text(value, path).rstrip("\r\n")  # a block scalar ends in a newline
    if directory.startswith(("~", "$")):
        raise SpecError(path, "expected an absolute path. keel does not expand ~ or variables")
    if not directory.startswith("/"):
        raise SpecError(path, "expected an absolute path")
    return directory


def _argv(value: object, path: str) -> tuple[str, ...]:
    argv = _list(_text, value, path)
    if not argv or not argv[0].startswith("/"):
        raise SpecError(path, "the list must begin with the absolute path of a program")
    return argv


def _url_text(value: object, path: str) -> str:
    text = _word(value, path)
    if any(char.isspace() or not char.isprintable() for char in text):
        raise SpecError(
            path, "the URL contains a space or a control character. Write a space as %20"
        )
    return text


def _apprise_url(value: object, path: str) -> str:
    """Check only the form SCHEME://..., because such a URL may have an API key as its host."""
    text = _url_text(value, path)
    if not _SERVICE_URL.fullmatch(text):
        raise SpecError(path, "expected a URL for Apprise, such as ntfys://HOST/TOPIC")
    return text


def _url(value: object, path: str) -> str:
    text = _url_text(value, path)
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError as error:  # the error's message may quote the URL, which may contain a secret
        raise SpecError(path, "the URL's host or port is not valid") from error
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise SpecError(path, "expected an http or https URL")
    if port == 0 or not (":" in parts.hostname or _HOST.fullmatch(parts.hostname)):
        raise SpecError(path, "the URL's host or port is not valid")
    return text


def _mail_address(value: object, path: str) -> str:
    text = _word(value, path).removeprefix("mailto:")
    if text.startswith("<") and text.endswith(">"):
        text = text[1:-1]
    local, at, domain = text.rpartition("@")
    checked = local if _ADDRESS_LITERAL.fullmatch(domain) else text
    unsafe = text.startswith("-") or not text.isprintable() or _NOT_IN_MAIL.search(checked)
    if unsafe or not (local and at and domain):
        raise SpecError(path, "expected a mail address, such as ops@example.org or root@localhost")
    return text


def _services(value: object, path: str) -> dict[NodeName, model.Service]:
    if not isinstance(value, Mapping):
        raise SpecError(path, "expected a mapping of names to services, as in {shop: {port: 80}}")
    if len(value) > model.MAX_SERVICES:
        raise SpecError(path, f"expected at most {model.MAX_SERVICES} services on one member")
    services = {}
    for text, item in value.items():
        name: NodeName = _parse(parse_name, text, path)
        services[name] = _service(name, item, f"{path}.{name}")
    if sum(bool(one.credentials_for) for one in services.values()) > model.MAX_PROGRAMS:
        raise SpecError(path, f"at most {model.MAX_PROGRAMS} services can have credentials_for")
    return services


def _service(name: NodeName, value: object, path: str) -> model.Service:
    given = _mapping({} if value is None else value, path, tuple(_SERVICE_READERS))
    stated = {"unit": name} | {key: item for key, item in given.items() if item is not None}
    if "port" not in stated:
        raise SpecError(f"{path}.port", "this key is missing")
    values = {key: _SERVICE_READERS[key](item, f"{path}.{key}") for key, item in stated.items()}
    return model.Service(**values)


def _service_keys(value: object, path: str) -> dict[str, str]:
    if not isinstance(value, Mapping):
        raise SpecError(path, "expected a mapping of etcd's keys to their values")
    if len(value) > model.MAX_SERVICE_KEYS:
        raise SpecError(path, f"expected at most {model.MAX_SERVICE_KEYS} keys")
    keys = {_parse(service_values.parse_key, key, path): item for key, item in value.items()}
    return {key: _text(item, f"{path}.{key}") for key, item in keys.items()}


def _user(value: object, path: str) -> str:
    """A container's user has only a number."""
    text = str(value) if type(value) is int and 0 <= value < 2**32 else value
    return str(_parse(service_values.parse_user, text, path))


_SERVICE_READERS: Mapping[str, Reader] = {
    "unit": partial(_parse, service_values.parse_unit),
    "port": partial(_number, 1, 65535),
    "check": partial(_parse, service_values.parse_path),
    "keys": _service_keys,
    "credentials_for": _user,
}
_channel = partial(
    _tagged,
    webhook=(model.WebhookChannel, "url", _url),
    mail=(model.MailChannel, "to", _mail_address),
    command=(model.CommandTarget, "argv", _argv),
    apprise=(model.AppriseChannel, "url", _apprise_url),
)
_copy = partial(
    _tagged,
    directory=(model.DirectoryCopy, "path", _directory),
    command=(model.CommandTarget, "argv", _argv),
)
READERS: Mapping[str, Reader] = {
    "installation.mode": partial(_choice, Mode),
    "node.name": _name,
    "node.site": _name,
    "network.wireguard.interface": _interface,
    "network.wireguard.port": partial(_number, 1, 65535),
    "network.wireguard.mtu": partial(_number, model.MIN_MTU, model.MAX_MTU),
    "network.wireguard.endpoints": _endpoints,
    "network.wireguard.keepalive": partial(_number, 1, MAX_KEEPALIVE),
    "network.tcp_bound": _tcp_bound,
    "network.bbr": _switch,
    "network.hosts_file": _switch,
    "network.ipv4_range": partial(_parse, parse_ipv4_range),
    "network.bridges": _bridges,
    "overlays.etcd": partial(_choice, model.Overlay),
    "monitor.channels": partial(_list, _channel),
    "monitor.heartbeat": _url,
    "monitor.metrics_directory": _directory,
    "backup.keep": partial(_number, 1, MAX_KEEP),
    "backup.limit_mb": partial(_number, 1, 1 << 30),
    "backup.copies": partial(_list, _copy),
    "backup.recipient": _recipient,
    "etcd.quota_mb": partial(_number, model.MIN_QUOTA_MB, model.MAX_QUOTA_MB),
    "etcd.election_ms": partial(_number, model.MIN_ELECTION_MS, model.DEFAULT_ELECTION_MS),
    "etcd.ipv4_loopback": _switch,
    "services": _services,
}
"""The reader of each key."""
