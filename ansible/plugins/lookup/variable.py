"""Reads a public variable that has two names. variable.yml has the documentation.

Invariants:
* If the name with `keel_` is defined, the short name is not even evaluated.
* An error in the value of that name is never hidden by the short name or by a default.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from ansible.errors import AnsibleUndefinedVariable
from ansible.plugins.lookup import LookupBase
from ansible.utils.display import Display


class LookupModule(LookupBase):
    def run(self, terms: Sequence[str], variables: Mapping[str, Any], **options: Any) -> list[Any]:
        (name,) = terms
        hosts = options.get("hosts")
        scopes = [variables] if hosts is None else [variables["hostvars"][host] for host in hosts]
        return [self._value(scope, name, options) for scope in scopes]

    def _value(self, scope: Mapping[str, Any], name: str, options: Mapping[str, Any]) -> Any:
        if f"keel_{name}" in scope:
            return self._templar.template(scope[f"keel_{name}"])
        if name in scope:
            try:
                return self._templar.template(scope[name])
            except AnsibleUndefinedVariable:
                if not options.get("may_be_foreign"):
                    raise
                Display().warning(
                    f"{name} is ignored, because its value needs an undefined variable. "
                    f"If another role uses {name}, set keel_{name}."
                )
        if "default" not in options:
            raise AnsibleUndefinedVariable(f"Neither keel_{name} nor {name} is defined.")
        return options["default"]
