---
DOCUMENTATION:
  name: variable
  short_description: Read a variable by its name with keel_, or else by its short name
  description:
    - Other roles use names such as C(postgresql_users) too, so the name with C(keel_) takes precedence.
    - Only the collection's roles and playbooks use this lookup.
  author: keel maintainers
  options:
    _terms:
      description: The short name.
      required: true
    default:
      description: The value if neither name is defined.
      type: raw
    hosts:
      description: Return the inventory's value for each of these hosts.
      type: list
      elements: str
    may_be_foreign:
      description: Return the default if the short name's value needs an undefined variable, such as a fact.
      type: bool
      default: false

EXAMPLES: |
  - name: Show the databases
    ansible.builtin.debug:
      msg: "{{ lookup('keel.cluster.variable', 'postgresql_databases') }}"

RETURN:
  _value:
    description: The value.
    type: list
    elements: raw
