"""keel.mesh.wireguard.firewall: the whole text, and what it refuses to render."""

from ipaddress import IPv6Address, IPv6Network

import pytest

from keel.errors import Internal
from keel.mesh.wireguard.firewall import ruleset

PREFIX = IPv6Network("fd01:2345:6789::/64")

GOLDEN = """\
table inet keel
delete table inet keel
table inet keel {
  chain input {
    type filter hook input priority filter - 10; policy accept;
    iifname != { "keel0", "lo" } ip6 saddr fd01:2345:6789::/64 counter drop
    iifname != { "keel0", "lo" } ip6 daddr fd01:2345:6789::/64 counter drop
    iifname "keel0" ip6 saddr fd01:2345:6789:0:ffff::/80 ip6 daddr fd01:2345:6789::a \
tcp dport 4780 accept
    iifname "keel0" ip6 saddr fd01:2345:6789:0:ffff::/80 counter drop
  }
  chain forward {
    type filter hook forward priority filter - 10; policy accept;
    iifname != "keel0" ip6 saddr fd01:2345:6789::/64 counter drop
    oifname != "keel0" ip6 daddr fd01:2345:6789::/64 counter drop
    ip6 saddr fd01:2345:6789:0:ffff::/80 counter drop
    ip6 daddr fd01:2345:6789:0:ffff::/80 counter drop
  }
  chain output {
    type filter hook output priority filter - 10; policy accept;
    oifname != { "keel0", "lo" } ip6 daddr fd01:2345:6789::/64 counter drop
    oifname "keel0" ip6 daddr fd01:2345:6789:0:ffff::/80 tcp sport 4780 accept
    oifname "keel0" ip6 daddr fd01:2345:6789:0:ffff::/80 counter drop
  }
}
"""


def test_the_text_is_exactly_this():
    assert (
        ruleset(interface="keel0", prefix=PREFIX, address=IPv6Address("fd01:2345:6789::a"))
        == GOLDEN
    )


@pytest.mark.parametrize("name", ["", "keel0; flush ruleset", 'a"b', "x" * 16, "-a"])
def test_an_invalid_interface_name_is_not_rendered(name):
    with pytest.raises(Internal):
        ruleset(interface=name, prefix=PREFIX, address=IPv6Address("fd01:2345:6789::a"))
