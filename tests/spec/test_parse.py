from pathlib import Path

import pytest

from keel.results.errors import SpecError
from keel.spec.edit import set_etcd_overlay
from keel.spec.model import (
    Backup,
    CommandTarget,
    DirectoryCopy,
    MailChannel,
    Monitor,
    Overlay,
    Spec,
    TcpBound,
    WebhookChannel,
    capability,
)
from keel.spec.parse import as_document, parse_spec, render_spec
from keel.spec.yaml_text import MAX_SPEC_BYTES
from keel.values import record_types
from keel.values.types import Capability, Endpoint, Mode

FULL = b"""\
installation: {mode: cloud_advanced}
node: {name: web-1}
network:
  wireguard:
    interface: keel1
    port: 51821
    mtu: 1400
    endpoints: ["203.0.113.7:51821", "[2001:db8::7]:51821"]
    keepalive: 15
  tcp_bound: off
overlays: {etcd: enabled}
monitor:
  channels:
    - {type: webhook, url: "https://alerts.example/keel"}
    - {type: mail, to: ops@example.org}
    - {type: command, argv: [/usr/bin/logger, -t, keel]}
backup:
  keep: 14
  limit_mb: 100
  copies:
    - {type: directory, path: /mnt/far}
    - {type: command, argv: [/usr/bin/ssh, far, cat]}
  recipient: AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=
"""


def test_an_empty_file_means_every_default():
    assert parse_spec(b"") == parse_spec(b"# nothing yet\n") == Spec()


def test_an_ipv4_mapped_address_becomes_an_ipv4_address():
    """Some programs print this form, but the kernel cannot send to it from an IPv6 socket."""
    raw = b"network: {wireguard: {endpoints: ['[::ffff:203.0.113.7]:51820']}}"
    assert [str(one) for one in parse_spec(raw).network.wireguard.endpoints] == [
        "203.0.113.7:51820"
    ]


def test_off_is_accepted_as_ansible_writes_it():
    assert parse_spec(b"network: {tcp_bound: false}").network.tcp_bound is TcpBound.OFF


def test_every_key_is_read():
    spec = parse_spec(FULL)
    wireguard = spec.network.wireguard
    assert spec.installation.mode is Mode.CLOUD_ADVANCED
    assert spec.node.name == "web-1"
    assert (wireguard.interface, wireguard.port, wireguard.mtu) == ("keel1", 51821, 1400)
    assert wireguard.endpoints == (
        Endpoint.parse("203.0.113.7:51821"),
        Endpoint.parse("[2001:db8::7]:51821"),
    )
    assert wireguard.keepalive == 15
    assert spec.network.tcp_bound is TcpBound.OFF
    assert spec.etcd_enabled
    assert spec.monitor == Monitor(
        channels=(
            WebhookChannel(url="https://alerts.example/keel"),
            MailChannel(to="ops@example.org"),
            CommandTarget(argv=("/usr/bin/logger", "-t", "keel")),
        )
    )
    assert spec.backup == Backup(
        keep=14,
        limit_mb=100,
        copies=(
            DirectoryCopy(path="/mnt/far"),
            CommandTarget(argv=("/usr/bin/ssh", "far", "cat")),
        ),
        recipient="AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=",
    )


@pytest.mark.parametrize(
    ("raw", "differs"),
    [
        (b"etcd: {quota_mb: 256}", True),
        (b"etcd: {election_ms: 5000}", True),
        (b"installation: {mode: cloud}", True),
        (b"etcd: {ipv4_loopback: off}", False),
    ],
)
def test_a_stated_default_differs_from_an_empty_spec_if_keel_treats_it_differently(raw, differs):
    assert (parse_spec(raw) != parse_spec(b"")) is differs


@pytest.mark.parametrize("raw", [b"", FULL], ids=["defaults", "full"])
def test_what_show_prints_parses_to_the_same_values(raw):
    spec = parse_spec(raw)
    assert as_document(parse_spec(render_spec(spec).encode())) == as_document(spec)


REFUSED_VALUES = {
    "installation.mode": ["moon"],
    "node": ["web-1"],
    "node.name": ["Web_1", "7", "!!int ''", "!!bool maybe", "2001-13-45", "2001-01-01T99:00:00Z"],
    "network.wireguard.mtus": ["1280"],
    "network.wireguard.interface": ["wg0", "keel012345678901", "keel/../x"],
    "network.wireguard.port": ["0", "'51820'", "true"],
    "network.wireguard.mtu": ["1279", "1421"],
    "network.wireguard.keepalive": ["26"],
    "network.wireguard.endpoints": [
        "['192.0.2.1:1', '192.0.2.1:1']",
        str([f"192.0.2.{n}:1" for n in range(1, 10)]),
        "'192.0.2.1:1'",
    ],
    "network.wireguard.endpoints[0]": [
        f"['{one}']"
        for one in ("web.example", "127.0.0.1:1", "[::]:1", "224.0.0.1:1", "[fe80::1]:1")
    ],
    "network.wireguard.endpoints[1]": ["['192.0.2.1:1', '192.0.2.1']"],
    "network.tcp_bound": ["on", "true"],
    "overlays.etcd": ["maybe"],
    "monitor.channels[0].type": ["[{type: pigeon}]", "[mail]"],
    "monitor.channels[0].to": [
        "[{type: mail}]",
        "[{type: mail, to: '-f@x'}]",
        "[{type: mail, to: 'a@['}]",
    ],
    "monitor.channels[0].url": [
        "[{type: mail, to: a@b, url: x}]",
        *(
            f'[{{type: webhook, url: "{url}"}}]'
            for url in (
                "file:///etc/shadow",
                "http://h.example/a b",
                "http://h.example/a\\nb",
                "http://h.example:0/",
                "http://h.example:70000/",
                "http://h.example:https/",
                "http://h..example/",
                "http://[x",
            )
        ),
    ],
    "monitor.channels[0].argv": [
        "[{type: command, argv: [logger]}]",
    ],
    "monitor.channels[0].argv[1]": [
        '[{type: command, argv: [/bin/page, "a\\0b"]}]',
        '[{type: command, argv: [/bin/page, "\\ud800"]}]',
    ],
    "backup.keep": ["0"],
    "backup.copies[0].type": ["[{type: tape}]"],
    "backup.copies[0].path": [
        "[{type: directory, path: far}]",
        "[{type: directory, path: ~/far}]",
        '[{type: directory, path: "/\\0"}]',
    ],
    "backup.copies[0].argv": ["[{type: command, argv: [ssh]}]"],
    "backup.recipient": ["age1xyz"],
}
NO_YAML = {"!!int ''", "!!bool maybe", "2001-13-45", "2001-01-01T99:00:00Z"}
"""Values that the YAML parser rejects. Their errors have no path."""


@pytest.mark.parametrize(
    ("where", "value"),
    [(where, value) for where, values in REFUSED_VALUES.items() for value in values],
)
def test_a_bad_value_is_refused_with_its_path(where, value):
    text = value
    for key in reversed(where.partition("[")[0].split(".")):
        text = f"{{{key}: {text}}}"
    assert refused(text.encode()) == ("" if value in NO_YAML else where)


NO_SPEC = {
    "unknown-top-key": (b"nodes: {}", "nodes"),
    "not-a-mapping": (b"- 1", ""),
    "yaml-1.1": (b"%YAML 1.1\n---\nnode: {name: off}", "node.name"),
    "too-large": (b"#" * (MAX_SPEC_BYTES + 1), ""),
    "not-utf-8": (b"\xff", ""),
    "not-yaml": (b"node: {", ""),
    "deep": (b"[" * 20000, ""),
    "duplicate-key": (b"node: {}\nnode: {}", ""),
    "two-documents": (b"--- {}\n--- {}\n", ""),
    "alias": (b"node: &a {}\noverlays: *a\n", ""),
    "python-tag": (b"node: !!python/object:os.system {}", ""),
    "no-character": (b'node: {name: "\\U00110000"}', ""),
    "beyond-unicode": (b'"\\UFFFFFFFF"', ""),
    "yaml-1.3": (b"%YAML 1.3\n---\n", ""),
    "list-as-key": (b"[[a]]: b", ""),
    "endless-hex-number": (b"etcd: {quota_mb: 0x" + b"f" * 5000 + b"}", "etcd.quota_mb"),
    "endless-number": (b"network: {wireguard: {port: " + b"9" * 5000 + b"}}", ""),
}


@pytest.mark.parametrize(("raw", "where"), NO_SPEC.values(), ids=NO_SPEC)
def test_an_invalid_document_is_refused(raw, where):
    assert refused(raw) == where


def refused(raw):
    """Return the path that the error names."""
    with pytest.raises(SpecError) as caught:
        parse_spec(raw, file=Path("/etc/keel/spec.yaml"))
    assert str(caught.value).startswith("/etc/keel/spec.yaml: ")
    return caught.value.where


COMMENTED = """\
# the operator's own words
overlays:   {etcd:   disabled}   # not yet
node: {name: "web-1"}   # quoted

network:
      wireguard: {port: 51820}
"""

EDITS = {
    "flow": (COMMENTED, COMMENTED.replace("disabled", "enabled")),
    "empty-file": ("", "overlays: {etcd: enabled}\n"),
    "only-a-comment": ("# mine", "# mine\noverlays: {etcd: enabled}\n"),
    "no-section": ("node: {}\n", "node: {}\noverlays: {etcd: enabled}\n"),
    "block": (
        "overlays:\n  etcd: disabled # soon\nnode: {}\n",
        "overlays:\n  etcd: enabled # soon\nnode: {}\n",
    ),
    "section-empty": ("overlays: # soon: yes\n", "overlays: {etcd: enabled} # soon: yes\n"),
    "section-null": ("overlays: ~\n", "overlays: {etcd: enabled}\n"),
    "section-empty-flow": ("overlays: {}\n", "overlays: {etcd: enabled}\n"),
    "value-empty": ("overlays:\n  etcd:\n", "overlays:\n  etcd: enabled\n"),
    "whole-file-flow": ("{node: {}}", "{overlays: {etcd: enabled}, node: {}}"),
    "indented": ("  node: {}\n", "  node: {}\n  overlays: {etcd: enabled}\n"),
    "crlf": ("node: {}\r\n", "node: {}\r\noverlays: {etcd: enabled}\r\n"),
    "bom": ("\ufeff{node: {}}", "\ufeff{overlays: {etcd: enabled}, node: {}}"),
    "quoted": ('"overlays": {"etcd": "disabled"}\n', '"overlays": {"etcd": enabled}\n'),
}


@pytest.mark.parametrize(("before", "after"), EDITS.values(), ids=EDITS)
def test_setting_the_overlay_changes_nothing_else(before, after):
    assert set_etcd_overlay(before.encode(), Overlay.ENABLED).decode() == after


@pytest.mark.parametrize("before", [edit[0] for edit in EDITS.values()], ids=EDITS)
def test_setting_the_overlay_twice_and_back_is_stable(before):
    once = set_etcd_overlay(before.encode(), Overlay.ENABLED)
    assert set_etcd_overlay(once, Overlay.ENABLED) == once
    back = set_etcd_overlay(once, Overlay.DISABLED)
    assert parse_spec(back) == parse_spec(before.encode())


def test_a_form_that_cannot_be_edited_is_left_to_the_operator():
    with pytest.raises(SpecError, match="Set the value to enabled yourself"):
        set_etcd_overlay(b"---\nnode: {}\n...\n", Overlay.ENABLED)


@pytest.mark.parametrize("mode", list(Mode))
@pytest.mark.parametrize("installed", [True, False])
def test_only_an_advanced_node_with_the_overlay_is_capable(mode, installed):
    spec = record_types.replace(
        Spec(), installation=record_types.replace(Spec().installation, mode=mode)
    )
    expected = mode is Mode.CLOUD_ADVANCED and installed
    found = capability(spec, overlay_installed=installed)
    assert found is (Capability.ETCD if expected else Capability.NONE)


def test_the_repr_of_a_spec_hides_the_alert_channels_secrets():
    raw = b"monitor: {channels: [{type: webhook, url: 'https://h.example/T0k3n'},"
    raw += b" {type: command, argv: [/bin/page, T0k3n]}]}"
    shown = repr(parse_spec(raw))
    assert "CommandTarget" in shown
    assert "T0k3n" not in shown


ENDPOINTS = {
    "a mistyped address": ("198.51.100.300:51820", "198.51.100.300 is not an IP address"),
    "a letter in an address": ("198.51.1O0.3:51820", "expected a valid host name"),
    "a name without a port": ("vpn.example.org", "such as home.example.org:51820"),
    "a URL": ("udp://vpn.example.org:51820", "such as home.example.org:51820"),
    "an empty label": ("vpn..org:51820", "expected a valid host name"),
    "a name like an option": ("-s.org:51820", "expected a valid host name"),
    "an international name": ("büro.example:51820", "in its ASCII form"),
    "a name in the mesh": ("b.keel:51820", "cannot reach b.keel from outside the mesh"),
    "localhost": ("localhost:51820", "cannot reach localhost"),
    "a name with a port too high": ("vpn.example.org:70000", "a number from 1 to 65535"),
    "an address that begins with a letter": ("fd00::3:51820", "write an IPv6 address in brackets"),
    "five names": ("', '".join(f"{name}.org:1" for name in "abcde"), "at most 4 endpoints with"),
    "one name in two spellings": ("a.org:1', 'A.org.:1", "listed twice"),
    "no port": ("198.51.100.3", "such as 203.0.113.7:51820 or [2001:db8::7]:51820"),
    "no brackets and no port": ("2001:db8:64::3", "write an IPv6 address in brackets"),
    "no brackets": ("2001:db8:64::3:51820", "write an IPv6 address in brackets"),
    "brackets for nothing": ("[198.51.100.3]:51820", "an IPv4 address without brackets"),
    "half a bracket": ("[2001:db8::3:51820", "write an IPv6 address in brackets"),
    "an empty address": (":51820", "the host is not an IP address"),
    "a zone": ("[fe80::1%wan0]:51820", "other nodes cannot use an address with a zone"),
    "a port too high": ("198.51.100.3:70000", "the port must be a number from 1 to 65535"),
}


@pytest.mark.parametrize(("text", "said"), ENDPOINTS.values(), ids=ENDPOINTS)
def test_an_invalid_endpoint_is_refused_with_its_specific_cause(text, said):
    raw = f"network: {{wireguard: {{endpoints: ['{text}']}}}}".encode()
    with pytest.raises(SpecError) as caught:
        parse_spec(raw, file=Path("spec.yaml"))
    assert said in caught.value.summary()


def test_host_names_are_normalized_and_shown_in_the_list_of_endpoints():
    raw = b"network: {wireguard: {endpoints: [' Home.Example.ORG.:51820', '203.0.113.7:1']}}"
    spec = parse_spec(raw)
    assert spec.network.wireguard.host_names == ("home.example.org:51820",)
    shown = as_document(spec)["network"]["wireguard"]
    assert shown["endpoints"] == ["home.example.org:51820", "203.0.113.7:1"]
    assert as_document(parse_spec(render_spec(spec).encode())) == as_document(spec)


@pytest.mark.parametrize(
    "url",
    [
        "https://hooks.example/T1?a=b#c",
        "http://user:word@10.0.0.1:8080/",
        "http://[2001:db8::7]:81/",
        "http://bücher.example./ö",
        "http://my_hook/",
    ],
)
def test_a_valid_webhook_url_is_accepted(url):
    spec = parse_spec(f"monitor: {{channels: [{{type: webhook, url: '{url}'}}]}}".encode())
    assert spec.monitor.channels == (WebhookChannel(url=url),)


REPLACE_IT = "Remove the character, or replace it with a plain space or quote"
TYPED = {
    "endpoint-without-quotes": (
        "network:\n  wireguard:\n    endpoints:\n      - [2001:db8::7]:51820\n",
        'invalid YAML: line 4: put the IPv6 endpoint in quotes, as in "[2001:db8::7]:51820"',
    ),
    "endpoint-without-quotes-in-a-list": (
        "network: {wireguard: {endpoints: [[2001:db8::7]:51820]}}",
        'invalid YAML: line 1: put the IPv6 endpoint in quotes, as in "[2001:db8::7]:51820"',
    ),
    "a-single-endpoint": (
        "network:\n  wireguard:\n    endpoints: 203.0.113.7:51820\n",
        "network.wireguard.endpoints: expected a list."
        " Put even a single entry in brackets: [...] (line 3)",
    ),
    "port-in-quotes": (
        'network:\n  wireguard:\n    port: "51820"\n',
        "network.wireguard.port: expected a number from 1 to 65535,"
        ' not "51820". Remove the quotes (line 3)',
    ),
    "no-space-behind-a-colon": (
        "network:\n  wireguard:\n    port:51820\n",
        "network.wireguard: expected a mapping. Put a space after the colon (line 2)",
    ),
    "no-break-space-before-a-key": (
        "# a\u00a0comment\nnetwork:\n\u00a0\u00a0wireguard:\n    port: 1\n",
        "\u00a0\u00a0wireguard: unknown key."
        " Valid keys: installation, node, network, overlays, monitor, backup, etcd, services."
        f" Note that line 3 contains U+00A0 (no-break space). {REPLACE_IT}",
    ),
    "no-break-space-behind-a-key": (
        "network:\u00a0\n  wireguard: {}\n",
        f"invalid YAML: line 1 contains U+00A0 (no-break space). {REPLACE_IT}",
    ),
    "typographic-quotes": (
        "node:\n  name: \u201cweb-1\u201d\n",
        'node.name: "\\u201cweb-1\\u201d": a name must have 1 to 63 lower-case letters, digits or'
        " hyphens, and must not start or end with a hyphen."
        f" Note that line 2 contains U+201C (left double quotation mark). {REPLACE_IT}",
    ),
    "form-feed": (
        "node: {}\r\n\f\r\n",
        f"invalid YAML: line 2 contains U+000C (form feed). {REPLACE_IT}",
    ),
    "tab": (
        "network:\n\twireguard: {}\n",
        f"invalid YAML: line 2 contains U+0009 (tab). {REPLACE_IT}",
    ),
    "code-fence": (
        "```yaml\nnode: {}\n```\n",
        "invalid YAML: line 1: found character '`' that cannot start any token",
    ),
    "missing": (
        "monitor:\n  channels:\n    - type: mail\n",
        "monitor.channels[0].to: this key is missing (line 3)",
    ),
    "not-a-mapping": ("- node\n", "expected a mapping of keys to values"),
}


@pytest.mark.parametrize(("text", "said"), TYPED.values(), ids=TYPED)
def test_an_error_names_the_value_the_line_and_the_cause(text, said):
    with pytest.raises(SpecError) as caught:
        parse_spec(text.encode(), file=Path("spec.yaml"))
    assert caught.value.summary() == f"spec.yaml: {said}"


def test_another_encoding_is_named():
    text = "node: {name: web}\n# f\u00fcr mich\n"
    with pytest.raises(SpecError, match="line 2 is not valid UTF-16"):
        parse_spec(text.encode("utf-16")[:-1])
    with pytest.raises(SpecError, match="line 2 is not valid UTF-8"):
        parse_spec(text.encode("latin-1"))
    assert parse_spec(text.encode("utf-8-sig")) == parse_spec(text.encode())


def test_an_error_about_an_alert_channel_does_not_quote_its_secret():
    for channels in (
        "https://h.example/T0k3n",
        "[{type: webhook, url: 'https://h.example:T0k3n/'}]",
        "[{type: webhook, url: 'https://h.example/T0k3n a'}]",
        "[{type: command, argv: T0k3n}]",
    ):
        with pytest.raises(SpecError) as caught:
            parse_spec(f"monitor: {{channels: {channels}}}".encode())
        assert "T0k3n" not in caught.value.summary()
