"""Members that use up their limits cannot block the channel for other members.

The tests use the real server, the real checks and each kind's limits, over a real socket.
"""

import itertools
import threading
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from ipaddress import IPv6Address

import pytest

from keel.formats import codec
from keel.mesh import etcd_hooks
from keel.mesh.channel import messages
from keel.mesh.channel.exchange import ETCD_PATH, HELLO, HELLO_PATH, Hello, HelloAnswer
from keel.mesh.channel.limits import JOINS, QUICK, STARTS_PASS, Limits
from keel.mesh.channel.messages import Message
from keel.mesh.etcdmsg import AskPlace, PlaceAnswer
from keel.mesh.handlers import dispatch
from keel.mesh.handlers.dispatch import Handlers
from keel.mesh.membership import dsse, roster
from keel.results.errors import PeerError
from keel.system.channel_server import HttpReply
from keel.system.clock import SystemClock
from keel.system.locks import Flocks
from keel.values.record_types import replace
from keel.values.types import Nonce
from tests.channel.serving_kit import NO_RATE, Asker, serving
from tests.fakes.machine import RecordingConsole
from tests.flow.world import World
from tests.raises import raises

HONEST_SECONDS = 5.0
PATIENCE = 20.0
KINDS = etcd_hooks.handlers().etcd
LASTING = {name: kind for name, kind in KINDS.items() if kind.bound.at_once is not None}
NAMES = "abcdefg"
SERVER, HONEST, OTHERS = "a", "g", "bcdef"
SOURCES = {name: f"127.0.0.{number}" for number, name in enumerate(NAMES, start=2)}
NUMBERS = itertools.count()
ANSWER = PlaceAnswer(cluster=False, of=0, why="it is over")


class Held:
    """A handler that blocks until the test releases it."""

    def __init__(self):
        self.settled = threading.Semaphore(0)
        """Released once for each request that is being handled or was refused."""
        self.over = threading.Event()

    def __call__(self, asked):
        self.settled.release()
        assert self.over.wait(2 * PATIENCE)
        return ANSWER


class Server:
    """The channel of a on a loopback port. Every request to /v1/etcd has the same handler."""

    def __init__(self, world, port, held):
        self._nodes = {name: world.loaded(name) for name in NAMES}
        self._digest = roster.digest(self._nodes[SERVER].roster)
        self._now = world.net.clock.now()
        self._port = port
        self._held = held
        self.pool = ThreadPoolExecutor(2 * len(OTHERS) + 1)

    def hold(self, questions):
        """Send the requests in parallel, and wait until each is being handled or was refused."""
        asked = [self.pool.submit(self.ask, sender, kind) for sender, kind in questions]
        for _ in asked:
            assert self._held.settled.acquire(timeout=PATIENCE)
        return asked

    def serves_others(self):
        """Return whether the honest member gets its answer in time."""
        heard = self.pool.submit(self.hello, HONEST).result(HONEST_SECONDS)
        return heard.digest == self._digest

    def ask(self, sender, kind):
        """Send a request. Returns `answered`, or the reason for the refusal."""
        request = self._sealed(sender, kind, AskPlace())
        try:
            said = self._post(sender, ETCD_PATH, request)
            messages.open_reply(said, PlaceAnswer, request=request, member=SERVER)
        except PeerError as error:
            self._held.settled.release()
            return error.reason
        return "answered"

    def hello(self, sender):
        request = self._sealed(sender, HELLO, Hello(digest=self._digest))
        said = self._post(sender, HELLO_PATH, request)
        return messages.open_reply(said, HelloAnswer, request=request, member=SERVER).body

    def _post(self, sender, path, request):
        asker = Asker(self._port, SOURCES[sender])
        try:
            return asker.post(path, request)[1]
        finally:
            asker.close()

    def _sealed(self, sender, kind, body):
        message = Message(
            mesh=self._nodes[sender].mesh,
            sender=self._nodes[sender].key,
            receiver=self._nodes[SERVER].key,
            kind=kind,
            time=self._now,
            nonce=Nonce(f"{next(NUMBERS):032x}"),
            body=codec.to_json(body),
        )
        return dsse.encode(
            dsse.seal(messages.MESSAGE_KIND, message, self._nodes[sender].identity.signing)
        )


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    made = World(tmp_path_factory.mktemp("turns"))
    made.mesh(NAMES, mode="cloud")
    return made


@contextmanager
def server(world, held, limits=None):
    """Start a new channel server, and release the blocked handlers at the end."""
    host = replace(world.host(SERVER), locks=Flocks(SystemClock(), RecordingConsole()))
    kinds = {name: replace(kind, body=AskPlace, handle=held) for name, kind in KINDS.items()}
    handlers: Handlers = replace(etcd_hooks.handlers(), etcd=kinds)
    addresses: Mapping[IPv6Address, IPv6Address] = {
        IPv6Address(f"::ffff:{source}"): world.loaded(name).address
        for name, source in SOURCES.items()
    }

    def handle(path, source, body):
        spec = world.spec(SERVER)
        status, said = dispatch.receive(host, spec, handlers, path, addresses[source], body)
        return HttpReply(status=status, body=said)

    with serving(handle, limits or Limits()) as port:
        made = Server(world, port, held)
        try:
            yield made
        finally:
            held.over.set()
            made.pool.shutdown()


@pytest.mark.parametrize("kind", KINDS)
def test_two_members_at_the_limit_of_any_kind_do_not_block_a_third(kind, world):
    held = Held()
    with server(world, held) as a:
        asked = a.hold([(name, kind) for name in "bc" for _ in range(2)])
        assert a.serves_others()
        held.over.set()
        ends = Counter(one.result() for one in asked)
    most = KINDS[kind].bound.at_once or 4
    assert ends == +Counter({"answered": most, "channel-busy": 4 - most})


def test_colluding_members_with_slow_requests_do_not_block_another_member(world):
    held = Held()
    lasting = tuple(LASTING)
    sent = [(name, lasting[n % len(lasting)]) for n, name in enumerate(OTHERS + OTHERS)]
    with server(world, held) as a:
        a.hold(sent)
        assert a.serves_others()
        held.over.set()


def test_slow_requests_leave_a_third_of_the_threads_free():
    threads = Limits().threads
    lasting = [kind.bound.at_once or 0 for kind in LASTING.values()]
    assert sum(lasting) + (JOINS.at_once or 0) <= threads - threads // 3
    assert set(LASTING) == {"replace", "report", "log", "terms", "reset", "snapshot-search"}


def test_requests_that_start_a_pass_have_the_rate_limit_of_passes():
    kicking = {name for name, kind in KINDS.items() if kind.bound is STARTS_PASS}
    granting = {"sign-credential", "revoke-credential", "sign-on"}
    forming = {"cluster", "enroll", "enrolled", "grant", "place", "revoke"}
    assert kicking == forming | granting | {"replacement"}


def test_a_member_that_floods_the_channel_is_throttled_and_others_are_not(world):
    with server(world, Held(), NO_RATE) as a:
        for _ in range(QUICK.rate.burst):
            a.hello("b")
        with raises(PeerError, "channel-often"):
            a.hello("b")
        assert a.serves_others()
