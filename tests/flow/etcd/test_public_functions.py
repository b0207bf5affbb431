"""keel.mesh.etcd, called with the arguments that docs/python.md lists."""

from keel import api
from keel.mesh import etcd


def test_every_function_takes_what_the_api_returns(world):
    world.mesh("ab")
    text = world.make_invite("a").token.reveal().decode()
    token = api.parse_token(text)
    host = world.host("b")
    spec, node = api.load_spec(host), api.load_node(host)

    assert etcd.after_create(host, spec, node) == ()  # only the founder creates the root
    assert etcd.words(host, node).holder == "a"
    assert etcd.words(host, node).root == token.root
    assert etcd.enrolment(host, spec, token, node.identity)

    part = api.EtcdPart(note="the inviter's note")
    etcd.before_confirmation(host, spec, node, part)
    garbled = api.EtcdPart(grant=b"no grant")
    etcd.before_confirmation(host, spec, node, garbled)  # never raises
    joined = api.Joined(node=node, inviter=api.inviter_of(node, token), etcd=part)
    assert joined.inviter.name == "a"
    assert etcd.after_join(host, spec, joined)


def test_the_local_host_reads_the_node_below_its_root(world):
    world.mesh("a")
    host = api.local_host(world.net.nodes["a"].root)
    assert api.load_node(host).address == world.loaded("a").address
    assert api.client_files(host).trust.is_file()
