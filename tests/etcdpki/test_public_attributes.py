"""Attributes of etcdpki's public classes that only other programs read."""

import pytest

from keel.mesh import etcdpki
from keel.mesh.etcdpki import certs
from tests.etcdpki import make


def test_a_generation_is_p256_unless_it_names_another_algorithm():
    assert etcdpki.Generation(number=1).algorithm is etcdpki.Algorithm.P256
    generation = etcdpki.Generation(number=2, algorithm=etcdpki.Algorithm.RSA4096)
    assert generation.algorithm == "rsa4096"


def test_the_key_decides_the_algorithm_of_a_root():
    """So a program that passes an RSA key need not name its algorithm."""
    key = make.key("root", etcdpki.Algorithm.RSA4096)
    generation = etcdpki.Generation(number=1)
    root = etcdpki.new_root(make.MESH, generation, key=key, serial=make.serial("x"), now=make.NOW)
    assert certs.algorithm_of(root) is etcdpki.Algorithm.RSA4096


def test_a_rejection_has_its_check_both_values_and_an_http_status():
    with pytest.raises(etcdpki.PkiRejected) as caught:
        etcdpki.check_request(bytes(2049))
    error = caught.value
    assert error.check == "request-size"
    assert (error.got, error.expected) == ("2049 bytes", "at most 2048")
    assert error.http == 403
