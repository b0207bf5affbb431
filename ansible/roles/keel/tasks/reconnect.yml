---
# The only public member is dead. Its successor joins first, and the members behind NAT connect to it.
- name: Require a public successor
  ansible.builtin.assert:
    that: _keel_dead | intersect(_keel_public_hosts) | length > 0
    fail_msg: The members need a relay. Set keel_endpoints for the new machine.
    quiet: true

- name: Begin the replacement
  keel.cluster.run:
    command: "{{ _keel_command }}"
    stdin: "{{ _keel_key }}"
    statuses: [0, 4]
  delegate_to: "{{ _keel_operator }}"
  register: _keel_begun
  no_log: true

- name: Join the successor
  vars:
    _keel_inviter: "{{ _keel_operator }}"
    _keel_tokens: "{{ _keel_begun.json.tokens }}"
  ansible.builtin.include_tasks: join.yml
  loop: "{{ _keel_begun.json.tokens | default([]) | map(attribute='name') }}"
  loop_control:
    loop_var: _keel_joiner

# After an interrupted run these tokens are gone, and the members get new invites.
- name: Keep the tokens that the successor has printed
  ansible.builtin.set_fact:
    _keel_successor_tokens: "{{ _keel_joined.json.tokens | default([]) }}"
  no_log: true

- name: Connect the members to the successor
  vars:
    _keel_inviter: "{{ _keel_dead | select('in', _keel_public_hosts) | first }}"
    _keel_tokens: "{{ _keel_successor_tokens }}"
  ansible.builtin.include_tasks: join.yml
  loop: >-
    {{ _keel_begun.json.unreachable | default([]) | union(_keel_successor_tokens | map(attribute='name'))
       | select('in', _keel_members) }}
  loop_control:
    loop_var: _keel_joiner
