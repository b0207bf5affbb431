"""The declarations of the tend's steps."""

from keel.mesh.node.tend_steps import AFTER_REMOVAL, OF_CLIENT, WITH_ETCD, WITHOUT_ETCD
from keel.mesh.reconcile import tend
from tests.cases import cases

NAMES = """signer memory credentials claims renewal client-port revocation crl reset birth etcd
comparison roots rotation served relay programs expulsion membership replacement place
space lived snapshot updates recovery alerts"""
CLIENT_NAMES = "signer credentials renewal crl served programs relay recovery alerts"


@cases(
    "steps, names",
    {
        "with etcd": (WITH_ETCD, NAMES),
        "client": (OF_CLIENT, CLIENT_NAMES),
        "without etcd": (WITHOUT_ETCD, "relay recovery alerts"),
        "removed": (AFTER_REMOVAL, "removed alerts"),
    },
)
def test_a_pass_has_the_names_that_programs_know_in_their_order(steps, names):
    assert [step.name for step in steps] == names.split()


def test_every_step_has_a_function_and_a_title_of_its_own():
    steps = {*WITH_ETCD, *AFTER_REMOVAL}
    assert tend.ACTIONS.keys() == steps
    assert len({step.title for step in steps}) == len(steps)
