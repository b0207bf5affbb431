"""Only a root signs records, and only with its own key."""

import pytest

from keel.mesh.etcdmsg import KIND_CLUSTER, seal_by_root
from keel.mesh.etcdpki import Authority
from keel.results.errors import Internal
from tests.cases import cases
from tests.etcdpki import make as pki
from tests.etcdstate import make


@cases(
    "authority",
    {
        "an intermediate": pki.intermediate(),
        "another key": Authority(certificate=make.root().certificate, key=pki.key("x")),
    },
)
def test_no_record_is_sealed_that_every_member_would_refuse(authority):
    with pytest.raises(Internal):
        seal_by_root(KIND_CLUSTER, make.record(), authority)
