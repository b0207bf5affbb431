"""The settings network.ipv4_range and network.bridges."""

import pytest

from keel.results.errors import SpecError
from keel.spec.parse import as_document, parse_spec, render_spec, spec_of


def test_the_settings_are_shown_as_they_are_read():
    spec = parse_spec(b"network: {ipv4_range: 100.90.0.0/16, bridges: [podman0, br-1, podman0]}")
    assert str(spec.network.ipv4_range) == "100.90.0.0/16"
    assert spec.network.bridges == ("br-1", "podman0")
    assert as_document(parse_spec(render_spec(spec).encode())) == as_document(spec)


@pytest.mark.parametrize(
    "value", ["10.7.0.0/24", "10.0.0.0/8", "8.8.8.0/16", "127.0.0.0/16", "245.0.0.0/16", "on", ""]
)
def test_a_range_is_a_private_network_of_16_bits(value):
    with pytest.raises(SpecError, match="expected a /16 such as"):
        spec_of({"network": {"ipv4_range": value}})


def test_a_range_in_brackets_is_not_advised_to_get_quotes():
    with pytest.raises(SpecError, match="not a list"):
        parse_spec(b"network: {ipv4_range: [10.77.0.0/16]}")


@pytest.mark.parametrize("value", ["10.77.1.0/16", "10.77.0.1/16"])
def test_an_address_inside_a_range_is_refused_with_that_range(value):
    with pytest.raises(SpecError, match=r"must end in \.0\.0, so write 10\.77\.0\.0/16"):
        spec_of({"network": {"ipv4_range": value}})


@pytest.mark.parametrize("value", ["br-*", 'a"b', "a\nb", "x" * 16, "", "lo", "keel0", 0])
def test_a_bridge_has_an_exact_name(value):
    with pytest.raises(SpecError, match="bridges"):
        spec_of({"network": {"bridges": [value]}})
