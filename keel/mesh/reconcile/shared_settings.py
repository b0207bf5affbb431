"""`keel spec copy`: takes the mesh-wide settings of another member into this node's spec.

keel.spec.sharing decides what is copied.

Invariants:
* Only a command on this node copies a setting into its spec. No message and no pass does that.
* All changes are written at once, and only if `keel spec apply` accepts the result. They are
  exactly the changes that the operator was shown.
* (C1) The spec is applied even if it needed no change. So the same command completes a run that was
  killed between writing and applying.
"""

from collections.abc import Sequence

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import SETTINGS
from keel.mesh.node import removed, spec_file, store, units
from keel.mesh.node.store import Node
from keel.mesh.reconcile import apply, service_copies, spec_plan
from keel.mesh.services import units as service_units
from keel.mesh.wireguard import access_checks, commit_confirm
from keel.ports import Host
from keel.results.errors import Refused, after_change
from keel.results.outcome import Done, Plan
from keel.spec import parse, sharing
from keel.spec.model import MAX_SERVICES, Network, Service, Spec
from keel.spec.sharing import Change, Comparison, Offer, Remark
from keel.values.record_types import replace


class Proposal(Struct, frozen=True, kw_only=True):
    """`plan` has the changes of the spec, and then the steps that apply the whole spec."""

    source: Member
    offer: Offer
    exact: bool
    comparison: Comparison
    plan: Plan


def answer(request: Request) -> Offer:
    """Handle the message `settings`. A broken spec is an error, because its cache may be old."""
    host, spec = request.host, spec_file.read_strict(request.host)
    services = service_copies.offered(host, request.node, spec.services, request.member.name)
    return sharing.offer_of(replace(spec, services=services))


def propose(host: Host, source: Member, *, exact: bool = False) -> Proposal:
    """Fetch the settings of a member, and plan the copy. This changes nothing.

    An `exact` copy also removes what only this node has.
    """
    node = store.require(host)
    removed.refuse_removed(host, node)
    commit_confirm.refuse_pending(host)
    own = spec_file.read_strict(host)
    _refuse_source(node, source)
    host.console.waiting(f"Fetching the settings of {source.display}")
    offer = rpc.call(host, node, source, SETTINGS, Ask(), Offer).body
    comparison = _compare(host, own, offer, source, exact=exact)
    wanted = parse.parse_spec(_edited(host, comparison.changes))
    edits = ((True, "edit-spec", change.setting, change.text) for change in comparison.changes)
    plan = Plan.of(*edits, apply.check(host, wanted).plan)
    # A new range is both an edit and a network change, with the same text.
    plan = replace(plan, steps=tuple({step.text: step for step in plan.steps}.values()))
    return Proposal(source=source, offer=offer, exact=exact, comparison=comparison, plan=plan)


def copy(host: Host, proposal: Proposal) -> Done[apply.Applied]:
    """Write the changes, and apply the spec (C1)."""
    host.begin(proposal.plan)
    has_changes = bool(proposal.comparison.changes)
    if has_changes:
        _write(host, proposal)
    with after_change(changed=has_changes):
        applied = apply.apply(host)
    if has_changes:
        units.trigger_sync(host)  # The sync announces that this node now has alerts and copies.
    return applied


def _write(host: Host, proposal: Proposal) -> None:
    """The operator may have edited the spec since the proposal, and a tend enables etcd in it."""
    changes = proposal.comparison.changes
    with store.between_passes(host):
        own = spec_file.read_strict(host)
        now = _compare(host, own, proposal.offer, proposal.source, exact=proposal.exact)
        if now.changes != changes:
            option = " --exact" if proposal.exact else ""
            raise Refused(
                "copy-outdated",
                f"{host.paths.spec} or this node's network has changed since the plan was made",
                f"run `keel spec copy {proposal.source.display}{option}` again",
            )
        spec_file.write(host, _edited(host, changes))


def _refuse_source(node: Node, source: Member) -> None:
    name = source.display
    if source.key == node.key:
        raise Refused(
            "copy-from-self",
            f"cannot copy the settings of {name}, which is this node",
            f"run `keel spec copy {name}` on the member that is to get the settings",
        )
    if source.key in node.blocked:
        raise Refused(
            "copy-blocked",
            f"cannot copy the settings of {name}, which is blocked on this node",
            f"name another member, or run `keel mesh unblock {name}` first",
        )


def _compare(host: Host, own: Spec, offer: Offer, source: Member, *, exact: bool) -> Comparison:
    """Leave out a value that does not suit this machine, so that the alerts still arrive."""
    comparison = sharing.compare(own, offer, source=source.display, exact=exact)
    changes: list[Change] = []
    left_out = list(comparison.left_out)
    for change in comparison.changes:
        try:
            _refuse_unsuitable(host, own, change, changes)
        except Refused as refusal:
            left_out = [remark for remark in left_out if remark.setting != change.setting]
            left_out.append(Remark(change.setting, refusal.text.partition(": ")[2]))
        else:
            changes.append(change)
    return replace(comparison, changes=tuple(changes), left_out=tuple(left_out))


def _refuse_unsuitable(host: Host, own: Spec, change: Change, taken: Sequence[Change]) -> None:
    """Make the check of `keel spec apply` for one value. Its refusal begins with the setting."""
    if change.value is None:
        return
    if isinstance(change.value, Service):
        if service_units.missing(host, [change.value.unit]):
            why = f"the service, because {change.value.unit} is not installed on this node"
            raise Refused("copy-no-unit", f"{change.setting}: {why}", "install the program first")
        if len(own.services) + sum(isinstance(one.value, Service) for one in taken) >= MAX_SERVICES:
            why = f"the service, because this node already has {MAX_SERVICES}"
            raise Refused("copy-too-many", f"{change.setting}: {why}", "remove another service")
    elif change.setting == sharing.IPV4_RANGE:
        network = Network(wireguard=own.network.wireguard, ipv4_range=change.value)
        access_checks.refuse_unsuitable(host, replace(own, network=network))
    elif change.setting == sharing.IPV4_LOOPBACK:
        for setting in spec_plan.make(host, parse.parse_spec(_edited(host, [change]))).settings:
            if setting.name == change.setting and isinstance(setting.obstacle, Refused):
                raise setting.obstacle


def _edited(host: Host, changes: Sequence[Change]) -> bytes:
    from keel.spec import edit  # Slow to import.

    raw = spec_file.read_for_edit(host)
    services = {}
    for change in changes:
        if isinstance(change.value, Service):
            stated = {key: value for key, value in codec.to_json(change.value).items() if value}
            services[change.setting.partition(".")[2]] = stated
        elif change.value is not None:
            edit_spec = edit.add_entry if change.is_entry else edit.set_value
            raw = edit_spec(raw, change.setting, codec.to_json(change.value))
    if services:
        raw = edit.add_values(raw, sharing.SERVICES, services)
    for change in reversed(changes):  # A removal moves the entries that follow it.
        if change.value is None:
            raw = edit.remove(raw, change.setting, change.position)
    return raw
