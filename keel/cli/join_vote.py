"""What `keel mesh join` says and asks before it makes this node a voter."""

from keel.cli import prompt
from keel.mesh.invite.token import Token
from keel.mesh.lifecycle import join_site
from keel.ports import Host
from keel.spec.model import Spec


def declines(host: Host, spec: Spec, token: Token, *, asks: bool) -> bool:
    """State what this node's vote may cost. Return whether the operator joins without etcd."""
    if not join_site.may_share_a_site(host, spec, token):
        return False
    host.console.say(join_site.CONSEQUENCES)
    return asks and not host.dry_run and prompt.agrees("Join without a vote, as with --no-etcd?")
