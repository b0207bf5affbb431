"""Setting a list in the operator's spec keeps every comment. test_parse.py covers single words."""

import pytest

from keel.results.errors import SpecError
from keel.spec.edit import add_entry, remove, set_value, written_value
from tests.cases import cases

ENDPOINTS = "network.wireguard.endpoints"
WANTED = ["192.0.2.1:2", "[fd08::1]:2"]
FLOW = '["192.0.2.1:2", "[fd08::1]:2"]'
HEAD = "network:\n  wireguard:\n"


@cases(
    "before, after",
    {
        "no section": ("# mine\n", f"# mine\nnetwork: {{wireguard: {{endpoints: {FLOW}}}}}\n"),
        "block section": (
            "network: # net\n   # TCP\n   tcp_bound: host\n",
            f"network: # net\n   wireguard: {{endpoints: {FLOW}}}\n   # TCP\n   tcp_bound: host\n",
        ),
        "flow section": (
            "network: {wireguard: {port: 2}} # one\n",
            f"network: {{wireguard: {{endpoints: {FLOW}, port: 2}}}} # one\n",
        ),
        "empty value": (f"{HEAD}    endpoints: # none\n", f"{HEAD}    endpoints: {FLOW} # none\n"),
        "flow list": (
            f"{HEAD}    endpoints: [\n      192.0.2.1:1, # home\n    ]\n",
            f'{HEAD}    endpoints: [\n      "192.0.2.1:2", "[fd08::1]:2", # home\n    ]\n',
        ),
        "block list": (
            f"{HEAD}    endpoints:\n      # first\n      - 192.0.2.1:2 # home\n    # rest\n",
            f"{HEAD}    endpoints:\n      # first\n      - 192.0.2.1:2 # home\n"
            '      - "[fd08::1]:2"\n    # rest\n',
        ),
        "block list without indentation or a final newline": (
            f"{HEAD}    endpoints:\n    - '192.0.2.1:1'",
            f'{HEAD}    endpoints:\n    - "192.0.2.1:2"\n    - "[fd08::1]:2"\n',
        ),
    },
)
@pytest.mark.parametrize("newline", ["\n", "\r\n"], ids=["LF", "CRLF"])
def test_setting_a_list_changes_nothing_else(before, after, newline):
    edited = set_value(before.replace("\n", newline).encode(), ENDPOINTS, WANTED)
    assert edited.decode() == after.replace("\n", newline)
    assert written_value(edited, ENDPOINTS) == WANTED


def test_an_edit_that_would_leave_other_values_is_refused():
    raw = f"{HEAD}    endpoints: {FLOW}\n".encode()
    with pytest.raises(SpecError, match=r'Set the value to \["192.0.2.1:2"\] yourself'):
        set_value(raw, ENDPOINTS, WANTED[:1])


HOOK = {"type": "webhook", "url": "https://hooks.example/SECRET#\U0001f514"}
NEW = '{type: webhook, url: "https://hooks.example/SECRET#\U0001f514"}'
MAIL = "{type: mail, to: a@b}"


@cases(
    "before, after",
    {
        "no section": ("# mine\n", f"# mine\nmonitor:\n  channels:\n    - {NEW}\n"),
        "empty section": ("monitor: # soon\n", f"monitor: {{channels: [{NEW}]}} # soon\n"),
        "no list": (
            "monitor: # up\n   heartbeat: http://h\n",
            f"monitor: # up\n   channels:\n     - {NEW}\n   heartbeat: http://h\n",
        ),
        "empty list": ("monitor:\n  channels: [] # no\n", f"monitor:\n  channels: [{NEW}] # no\n"),
        "flow list": (
            f"monitor: {{channels: [{MAIL}]}} # one\n",
            f"monitor: {{channels: [{MAIL}, {NEW}]}} # one\n",
        ),
        "block entry": (
            "monitor:\n  channels:\n  - type: command\n    argv:\n    - /bin/x # own\n\n# rest\n",
            "monitor:\n  channels:\n  - type: command\n    argv:\n    - /bin/x # own\n"
            f"  - {NEW}\n\n# rest\n",
        ),
        "block scalar": (
            "monitor:\n  channels:\n  - type: mail\n    to: |\n      a@b\nnode: {}\n",
            f"monitor:\n  channels:\n  - type: mail\n    to: |\n      a@b\n  - {NEW}\nnode: {{}}\n",
        ),
        "no final newline": ("node: {}", f"node: {{}}\nmonitor:\n  channels:\n    - {NEW}\n"),
    },
)
@pytest.mark.parametrize("newline", ["\n", "\r\n"], ids=["LF", "CRLF"])
def test_adding_an_entry_changes_nothing_else(before, after, newline):
    newline = newline if "\n" in before else "\n"
    edited = add_entry(before.replace("\n", newline).encode(), "monitor.channels", HOOK)
    assert edited.decode() == after.replace("\n", newline)


def test_an_entry_that_cannot_be_added_is_not_shown():
    with pytest.raises(SpecError, match="Add the entries yourself") as caught:
        add_entry(b"node: {}\n...\n", "monitor.channels", HOOK)
    assert "SECRET" not in str(caught.value)


ONE, TWO = "{type: mail, to: a@example.org}", "{type: mail, to: b@example.org}"
LIST = "monitor:\n  channels:\n"


@cases(
    "before, position, after",
    {
        "first line": (
            f"{LIST}    - {ONE} # a\n    # b\n    - {TWO}\n",
            0,
            f"{LIST}    # b\n    - {TWO}\n",
        ),
        "block entry": (
            f"{LIST}  - {ONE}\n  -\n    type: mail\n    # b\n    to: b@example.org\n# end\n",
            1,
            f"{LIST}  - {ONE}\n    # b\n# end\n",
        ),
        "CRLF, and no final newline": (
            f"monitor:\r\n  channels:\r\n  - {ONE}\r\n  - {TWO}",
            1,
            f"monitor:\r\n  channels:\r\n  - {ONE}\r\n",
        ),
        "first of a flow list": (f"{LIST}    [{ONE}, {TWO}]\n", 0, f"{LIST}    [{TWO}]\n"),
        "last of a flow list": (f"{LIST}    [{ONE}, {TWO}] # c\n", 1, f"{LIST}    [{ONE}] # c\n"),
        "only entry": (
            f"{LIST}  - {ONE}\n  heartbeat: https://b.example\n",
            0,
            "monitor:\n  heartbeat: https://b.example\n",
        ),
        "only entry of a flow section": (
            f"monitor: {{heartbeat: 'https://b.example', channels: [{ONE}]}}\n",
            0,
            "monitor: {heartbeat: 'https://b.example'}\n",
        ),
        "only setting": (f"# mine\n{LIST}  # a\n  - {ONE}\n", 0, "# mine\n  # a\n"),
        "whole setting": (f"{LIST}  - {ONE}\n  - {TWO}\nnode: {{}}\n", None, "node: {}\n"),
    },
)
def test_a_removal_keeps_the_rest_of_the_text(before, position, after):
    assert remove(before.encode(), "monitor.channels", position).decode() == after


def test_a_removal_that_would_damage_the_spec_is_refused():
    before = f"{LIST}  - # the on-call address\n    {ONE}\n  - {TWO}\n"
    assert remove(before.encode(), "monitor.channels", 0).decode() == f"{LIST}  - {TWO}\n"
    before = f"{LIST}    [{ONE} # a\n    , {TWO}]\n"
    with pytest.raises(SpecError, match="Remove the value yourself"):
        remove(before.encode(), "monitor.channels", 0)
