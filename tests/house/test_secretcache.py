"""Values derived from secrets are cached until the cache is cleared."""

from keel import codec, secretcache
from keel.mesh import etcdpki
from keel.mesh.etcdpki import certs
from keel.mesh.invite.invitestate import parse_invite
from keel.mesh.membership import keypairs
from keel.types import Secret
from tests.cases import cases
from tests.channelkit import claimed
from tests.etcdpki import make

SEED = Secret(bytes(range(32)))
KEY = make.root().key


CREDENTIAL = etcdpki.encode_credential(make.member())
INVITE = codec.dumps(claimed())


@cases(
    "parse",
    {
        "signing": lambda: keypairs.signing_pair(SEED).public,
        "WireGuard": lambda: keypairs.wg_pair(SEED).public,
        "certificates": lambda: certs.load_key(KEY),
        "a credential": lambda: etcdpki.parse_credential(CREDENTIAL),
        "an invite": lambda: parse_invite(INVITE),
    },
)
def test_a_secret_is_parsed_once_until_it_is_forgotten(parse):
    secretcache.forget()
    found = parse()
    assert parse() is found
    secretcache.forget()
    assert secretcache.count() == 0
    assert parse() is not found


def test_so_many_secrets_are_remembered_and_no_more():
    secretcache.forget()
    for number in range(secretcache.MAX_ENTRIES + 5):
        keypairs.signing_pair(Secret(number.to_bytes(32, "big")))
    assert secretcache.count() == secretcache.MAX_ENTRIES
