"""The operator's invites and joins, which need a token to be carried between two machines."""

from keel.results.errors import Exit


class Joins:
    def __init__(self, site, vault, on_refusal):
        self._site = site
        self._vault = vault
        self._on_refusal = on_refusal

    def use_tokens(self):
        site, vault = self._site, self._vault
        while vault.tokens:
            self._join(site.new_machine(), vault.tokens.popleft())
        while vault.reconnections:
            machine, token = vault.reconnections.popleft()
            if site.is_on(machine):
                self._join(machine, token)

    def lacks_voters(self):
        return sum(map(self._site.may_vote, self._site.living_members())) < 3

    def _lacks_machine(self):
        """The hints ask for three voters, a majority of living members, or a public address."""
        site, living = self._site, self._site.living_members()
        is_minority = 2 * len(living) <= len(site.members())
        return self.lacks_voters() or is_minority or not any(map(site.is_public, living))

    def add_machines(self):
        site, has_added = self._site, False
        while self._lacks_machine():
            machine = site.new_machine()
            has_joined = self.invite_and_join(machine, *site.public_first(site.running_members()))
            if not has_joined or machine not in site.members():
                break
            has_added = True
            site.wait(10)
        return has_added

    def reconnect(self, machine, source):
        """Without a token from the successor's join, an invite on the successor gives one."""
        site = self._site
        site.wait(60)
        if not site.reaches(source, machine):
            public = filter(site.is_public, reversed(site.running_members()))
            self.invite_and_join(machine, *(m for m in public if site.reaches(source, m)))

    def invite_and_join(self, machine, *inviters):
        """Join with a token from the first of these members that gives one."""
        for inviter in inviters:
            if self._vault.type(inviter, "mesh invite").status == Exit.DONE:
                return self._join(machine, self._vault.tokens.pop())
        return False

    def _join(self, machine, token):
        result = self._vault.join(machine, token)
        if result.status == Exit.REFUSED and result.hint.startswith("set node.name"):
            self._site.call(machine, machine)
            result = self._vault.join(machine, token)
        self._site.run_kicked()
        if result.status != Exit.DONE:
            self._on_refusal(machine, result)
        return result.status == Exit.DONE
