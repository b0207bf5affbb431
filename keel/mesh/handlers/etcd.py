"""What members ask each other about etcd over the channel, and what this node does then.

(A1) Whoever forms a cluster by hand is obeyed as a trust root alone. A first root comes only from
     the node that this member is reserved for, or from the signer that its roster names.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from keel import codec
from keel.errors import Refused
from keel.mesh import etcdmsg
from keel.mesh.channel.handlertypes import Handler, Request
from keel.mesh.channel.limits import KICKS, LASTS
from keel.mesh.channel.workerapi import MAX_ANSWER_BYTES, WorkerRequest
from keel.mesh.etcdca import (
    credentials,
    credentialsigning,
    enrol,
    revocation,
    signermove,
    signing,
    stalesigner,
)
from keel.mesh.etcdcluster import (
    bootstrap,
    memberplace,
    resetrecord,
    restart,
    scale,
    signercatchup,
)
from keel.mesh.etcdconf import localstatus
from keel.mesh.etcdform import measure
from keel.mesh.etcdmsg import Ask, credentialmessages, formmessages, savereceived
from keel.mesh.etcdmsg.resetmessages import LOG, AskReset, LogAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, reservationfile
from keel.mesh.etcdstate.signer import held_epoch, signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import RESTART, ROTATION, TYPED
from keel.mesh.membership.truststore import may_ask
from keel.mesh.monitoring.commandlog import TypedAnswer
from keel.mesh.node import selfrecord, store
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend
from keel.mesh.rotation import member
from keel.mesh.wireguard.tunnel import take_records
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import SigningKey
from keel.unitnames import FAST_TIMER, SYNC_UNIT


def kinds() -> Mapping[str, Handler]:
    """Who acts on each kind that /v1/etcd serves."""
    return {
        etcdmsg.PROBE: Handler(body=etcdmsg.Probe, act=_probe),
        bootstrap.CLUSTER: Handler(body=etcdmsg.TakeRecord, act=_take_record, bound=KICKS),
        enrol.ENROLL: Handler(body=etcdmsg.Enroll, act=_enroll, bound=KICKS),
        enrol.GRANT: Handler(body=etcdmsg.TakeGrant, act=_take_grant, bound=KICKS),
        bootstrap.GIVE_UP: Handler(body=etcdmsg.GiveUp, act=_give_up, bound=LASTS),
        stalesigner.TELL: Handler(body=etcdmsg.Tell, act=signercatchup.tell),
        RESTART: Handler(body=Ask, act=restart.answer),
        signermove.HAND_OVER: Handler(body=signermove.HandOver, act=signermove.take),
        signermove.SIGN_ON: Handler(body=signermove.SignOn, act=signermove.sign_on, bound=KICKS),
        credentialmessages.SIGN: Handler(
            body=credentialmessages.SignCredential, act=_credentials, bound=KICKS
        ),
        credentialmessages.REVOKE: Handler(
            body=credentialmessages.RevokeCredential,
            act=_credentials,
            bound=KICKS,
        ),
        credentialmessages.LIST: Handler(body=Ask, act=_credentials),
        credentialmessages.HELD: Handler(body=Ask, act=lambda asked: credentials.kept(asked.host)),
        ROTATION: Handler(body=Ask, act=member.answer),
        revocation.REVOKE: Handler(body=etcdmsg.Revoke, act=revocation.obey, bound=KICKS),
        formmessages.RESERVE: Handler(body=formmessages.Reserve, act=_reserve),
        formmessages.ENROLMENT: Handler(body=Ask, act=_enrolment),
        formmessages.ENROLLED: Handler(body=etcdmsg.TakeGrant, act=_take_first_grant, bound=KICKS),
        **measure.kinds(),
        memberplace.PLACE: Handler(body=etcdmsg.AskPlace, act=_place, bound=KICKS),
        memberplace.REPLACE: Handler(body=etcdmsg.AskReplace, act=_replace, bound=LASTS),
        LOG: Handler(body=Ask, act=_log, bound=LASTS),
        TYPED: Handler(body=Ask, act=_typed),
        resetrecord.NAME: Handler(body=AskReset, act=resetrecord.sign, bound=LASTS),
    }


def _credentials(asked: Request) -> object:
    return credentialsigning.answer(asked.host, asked.member, asked.body)


def own_state(host: Host, spec: Spec, node: Node) -> etcdmsg.ProbeAnswer:
    """What this node says of its own etcd."""
    cluster = files.load_cluster(host)
    roots = files.load_roots(host)
    granted = files.load_intermediate(host)
    crl = State(host).crl
    word = localstatus.health(host)
    return etcdmsg.ProbeAnswer(
        capability=selfrecord.own_capability(host, spec),
        confirmed=not host.files.exists(host.paths.pending_join(node.mesh)),
        window_open=store.change_is_pending(host),
        stage=cluster.stage,
        epoch=cluster.epoch if savereceived.record_is_newest(host, cluster) else 0,
        holder_epoch=held_epoch(State(host)),
        crl_number=crl.number if crl else 0,
        sees_leader=word is not None and bool(word.leader),
        formation=cluster.formation,
        cluster_id=cluster.cluster_id,
        root=certs.fingerprint(roots[0]) if roots else None,
        intermediate=certs.serial_of(granted[1].certificate) if granted else None,
        given_up=cluster.given_up,
        etcd=word,
        replacing=savereceived.wants_replacement(host, node.key),
    )


def _probe(asked: Request) -> etcdmsg.ProbeAnswer:
    state = own_state(asked.host, asked.spec, asked.node)
    return replace(
        state,
        newest_of_you=selfrecord.newest_of(asked.node, asked.member.key)
        if asked.body.of_me
        else None,
        trusts_you=may_ask(asked.node.trust, asked.member.key),
    )


def _take_record(asked: Request) -> etcdmsg.TakeRecordAnswer:
    """Take the signer's record; the tend starts etcd with it."""
    host, wanted = asked.host, asked.body
    if wanted.introductions:
        take_records(host, asked.spec, wanted.introductions, asked.member.key)
    with store.locked(host, "the mesh"):
        checked = savereceived.store_record(host, asked.node, wanted.record)
        cluster = files.load_cluster(host)
    if checked.again:  # a pass is at work with it already, unless a kill came in between
        host.units.start(FAST_TIMER, block=False)
    else:
        kick_tend(host)
    return etcdmsg.TakeRecordAnswer(stage=cluster.stage, epoch=cluster.epoch)


def _enroll(asked: Request) -> etcdmsg.EnrollAnswer:
    """Grant a live member's enrolment; the bootstrap, if it is time for one, is the tend's."""
    host, wanted = asked.host, asked.body
    with store.locked(host, "the mesh"):
        node, merged = store.merge_into(host, asked.node, wanted.admissions)
        granted = signing.grant(host, node, wanted.enrolment)
    if merged.added:  # a relayed one may be new here: the sync lets it in
        host.units.start(SYNC_UNIT, block=False)
    kick_tend(host)
    return etcdmsg.EnrollAnswer(grant=granted)


def _take_grant(asked: Request) -> etcdmsg.TakeGrantAnswer:
    """Take the grant that the inviter fetched; the tend goes on with it."""
    taken = enrol.take(asked.host, asked.node, asked.body.grant, asked.member.key)
    kick_tend(asked.host)
    return taken


def _give_up(asked: Request) -> etcdmsg.GiveUpAnswer:
    """Promise never to start a formation whose leader this node never saw."""
    return etcdmsg.GiveUpAnswer(
        statement=savereceived.give_up(asked.host, asked.node, asked.body.formation)
    )


def _place(asked: Request) -> etcdmsg.PlaceAnswer:
    """Where the sender stands in the signer's line; one that is in no line is looked at soon."""
    signing.require_authority(asked.host)
    found = scale.place(asked.host, asked.member.key)
    if found.cluster and found.place is None:
        kick_tend(asked.host)
    return found


def _log(asked: Request) -> LogAnswer:
    """How far this member's etcd data goes, read by the process that may. It reads all of it, so
    only where a reset may come."""
    if localstatus.sees_leader(asked.host):
        raise Refused("reset-has-leader", "etcd has a leader", "look at `keel mesh etcd status`")
    said = asked.host.worker(WorkerRequest.LOG)
    return codec.loads(LogAnswer, said, max_bytes=MAX_ANSWER_BYTES)


def _typed(asked: Request) -> TypedAnswer:
    """What people typed here, read by the process that may look into the journal."""
    said = asked.host.worker(WorkerRequest.TYPED)
    return codec.loads(TypedAnswer, said, max_bytes=MAX_ANSWER_BYTES)


def _replace(asked: Request) -> etcdmsg.ReplaceAnswer:
    """Give the sender a new place in the cluster, if the others are a quorum without it."""
    wanted = asked.body
    return scale.replace_member(asked.host, asked.node, asked.member, dry_run=wanted.dry_run)


def _reserve(asked: Request) -> formmessages.ReserveAnswer:
    host, body, key = asked.host, asked.body, asked.member.key
    with store.locked(host, "the mesh"):
        if body.release:
            reservationfile.release(host, key)
            return formmessages.ReserveAnswer()
        found = reservationfile.reserve(host, asked.spec, store.require(host), key)
    return formmessages.ReserveAnswer(until=found.until)


def _enrolment(asked: Request) -> formmessages.EnrolmentAnswer:
    """This member's request, and its self record as it is now: who forms may know an older one."""
    host = asked.host
    with store.locked(host, "the mesh"):
        node = selfrecord.refresh(host, asked.spec, store.require(host))
        _obey(host, node, asked.member.key)
        _, key = files.request_key(host)
        raw = savereceived.enrolment(host, node.mesh, node.identity.signing, key)
    return formmessages.EnrolmentAnswer(enrolment=raw, record=selfrecord.newest(node) or b"")


def _take_first_grant(asked: Request) -> formmessages.EnrolledAnswer:
    """The grant that was asked for; etcd starts by it only once a record comes."""
    host = asked.host
    with store.locked(host, "the mesh"):
        node = store.require(host)
        _obey(host, node, asked.member.key)
        checked = savereceived.store_grant(host, node, asked.body.grant, trusted=True)
    kick_tend(host)
    return formmessages.EnrolledAnswer(root=certs.fingerprint(checked.roots[0]))


def _obey(host: Host, node: Node, asker: SigningKey) -> None:
    """Only a trust root, and only the one whom nobody else has forestalled (A1)."""
    if not may_ask(node.trust, asker):
        raise Refused(
            "form-not-obeyed",
            "the node that forms is no trust root of this member",
            "`keel mesh trust add --root` on this member, naming the node that forms",
        )
    found = reservationfile.held(host)
    if signer_of(State(host, node)) != asker and (found is None or found.by != asker):
        raise Refused(
            "form-not-reserved",
            "this member is not reserved for the node that forms",
            "run `keel mesh etcd form` there again",
        )
