"""The rules that must hold after every step. keel's own bugs are reported by site.py."""

from collections import defaultdict

from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdstate import files
from keel.mesh.membership import roster
from tests.simulation.fault import Fault


class Safety:
    def __init__(self, site):
        self._site = site
        self._removed = defaultdict(set)
        """The keys that each node has ever seen as removed, by the node's own key."""
        self._dropped = defaultdict(set)
        """The addresses of those keys that the node's WireGuard has lost, by the node's own key."""
        self._unlisted = set()
        """The addresses that every member knows as removed, and that etcd has stopped listing."""
        self._certificates = defaultdict(set)
        """The certificates that each node has ever had from a signer, by the node's own key."""
        self._witnesses = []
        """For each restore of a signer, the machines that have a later self record of it."""

    def note_restore(self, machine):
        """The restored machine has forgotten the removals that it had seen."""
        if node := self._site.node_of(machine):
            self._removed.pop(node.key, None)
            self._dropped.pop(node.key, None)
            if self._site.signs(machine):
                self._witnesses.append(self._with_later_record(node))

    def _with_later_record(self, node):
        def counter(of):
            member = of and of.view.by_key(node.key)
            return member.self_record.counter if member and member.self_record else 0

        return {m for m in self._site.nodes if counter(self._site.node_of(m)) > counter(node)}

    def _is_unknowable(self, certificate):
        """Whether the signer has lost it in a restore that no living member can show."""
        site = self._site
        is_unseen = any(seen.isdisjoint(site.living_members()) for seen in self._witnesses)
        lines = (
            line for m in site.signers() for line in files.load_ledger(site.nodes[m].host).lines
        )
        return is_unseen and certs.serial_of(certificate) not in {line.serial for line in lines}

    def check(self):
        self._site.conduct.check_quorum()
        self._note_certificates()
        self._check_removals()
        self._check_peers()
        self._check_member_lists()
        for group in self._synced_groups():
            self._check_one_signer(group)
            self._check_one_cluster(group)

    def check_revocations(self):
        """At the end, no member accepts a certificate of a removed member, or a thief's root."""
        site = self._site
        for machine in site.running_members():
            host, node = site.nodes[machine].host, site.node_of(machine)
            for key in node.view.removed:
                valid = (one for one in self._certificates[key] if _accepts(host, one))
                if not all(map(self._is_unknowable, valid)):
                    detail = f"{node.name_of(key)} on {machine}"
                    raise Fault("a removed member is not revoked", detail)
            for thief in site.stolen:
                if site.node_of(thief).address in site.world.peers(machine):
                    raise Fault("a thief is still a WireGuard peer", f"{thief} on {machine}")
                if _roots_with_keys(site.nodes[thief].host) & set(files.load_roots(host)):
                    raise Fault("a thief has the key of a trusted root", f"{thief} on {machine}")

    def _note_certificates(self):
        for machine, fake in self._site.nodes.items():
            if node := self._site.node_of(machine):
                if intermediate := files.load_intermediate(fake.host):
                    self._certificates[node.key].add(intermediate[1].certificate)
                if server := files.load_server(fake.host):
                    self._certificates[node.key].add(server[1].leaf)

    def _check_removals(self):
        for machine in self._site.in_mesh():
            node = self._site.node_of(machine)
            removed = self._removed[node.key]
            if back := [member.display for member in node.view.members if member.key in removed]:
                raise Fault("a removed member is back", f"{', '.join(back)} on {machine}")
            removed.update(node.view.removed)

    def _check_peers(self):
        site = self._site
        for machine in site.running_members():
            node, peers = site.node_of(machine), site.world.peers(machine)
            dropped = self._dropped[node.key]
            if dropped & peers:
                raise Fault("a removed member is a WireGuard peer again", f"on {machine}")
            dropped.update(_removed_addresses(node) - peers)

    def _check_member_lists(self):
        """A member that has missed a removal may still add the removed member to etcd."""
        site = self._site
        clusters = set(map(site.served_cluster, site.running_members())) - {None}
        if not clusters:
            return
        newest = max(clusters, key=lambda cluster: cluster.serial)
        if newest is not site.writes.newest_cluster():
            return
        listed = {member.listed().address for member in newest.members.values()}
        if self._unlisted & listed:
            raise Fault("a removed member is in etcd again")
        known = (_removed_addresses(site.node_of(m)) for m in site.members() if m not in site.dead)
        self._unlisted.update(set.intersection(*known) - listed)

    def _synced_groups(self):
        """Group the members that have the same records, and have run the passes that those
        records started."""
        site = self._site
        groups = defaultdict(list)
        for machine in site.running_members():
            if not site.has_kicked_pass(machine):
                groups[roster.digest(site.node_of(machine).roster)].append(machine)
        return groups.values()

    def _check_one_signer(self, group):
        signers = [machine for machine in group if self._site.signs(machine)]
        if len(signers) > 1:
            raise Fault("two members sign", ", ".join(signers))

    def _check_one_cluster(self, group):
        serving = {self._site.served_cluster(machine): machine for machine in group}
        serving.pop(None, None)
        if len(serving) > 1:
            raise Fault("two clusters serve", ", ".join(serving.values()))


def _accepts(host, certificate):
    roots = files.load_roots(host)
    is_trusted = any(certs.is_issued_by(certificate, root) for root in roots)
    if not is_trusted or certificate.not_valid_after_utc < host.clock.now():
        return False
    return not crls.read_crl(files.load_crl(host), roots).revokes(certificate)


def _roots_with_keys(host):
    held = (files.load_generation(host, certs.generation_of(r)) for r in files.load_roots(host))
    return {authority.certificate for authority in held if authority}


def _removed_addresses(node):
    return set(map(node.roster.founding.address_of, node.view.removed))
