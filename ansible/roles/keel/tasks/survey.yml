---
# Asks every host of the inventory, whatever --limit says, and changes nothing. Sets:
#   _keel_statuses   the status of each host that is in a mesh
#   _keel_members    the names of those hosts, public hosts first
#   _keel_joining    the hosts that have an unfinished join
#   _keel_silent     the hosts that SSH does not reach
- name: Ask every host for its status
  keel.cluster.run:
    command: [mesh, status]
    statuses: [0, 127]  # keel may be missing
    refusals: [not-in-mesh]
    read_only: true
  delegate_to: "{{ item }}"
  loop: "{{ groups.keel }}"
  ignore_unreachable: true
  register: _keel_survey

- name: Look for unfinished joins
  keel.cluster.run:
    command: [mesh, join, --discard-pending, --dry-run]
    read_only: true
  delegate_to: "{{ item }}"
  loop: "{{ _keel_survey.results | selectattr('json.rule', 'defined') | map(attribute='item') }}"
  register: _keel_joins

- name: Sort the hosts
  vars:
    _keel_found: "{{ _keel_survey.results | selectattr('json.mesh', 'defined') | items2dict('item', 'json') }}"
  ansible.builtin.set_fact:
    _keel_statuses: "{{ _keel_found }}"
    _keel_members: "{{ (_keel_public_hosts + groups.keel) | unique | select('in', _keel_found) }}"
    _keel_joining: "{{ _keel_joins.results | selectattr('json.steps') | map(attribute='item') }}"
    _keel_silent: "{{ _keel_survey.results | selectattr('rc', 'undefined') | map(attribute='item') }}"

- name: Require that no host was removed from its mesh
  ansible.builtin.fail:
    msg: "{{ item }} was removed from its mesh. Run `keel mesh leave` on it, or take it out of the inventory."
  loop: "{{ _keel_statuses | dict2items | selectattr('value.verdict.removed') | map(attribute='key') }}"

- name: Require one mesh
  ansible.builtin.fail:
    msg: "{{ _keel_members | join(', ') }} are in different meshes. Give each mesh its own inventory."
  when: _keel_statuses.values() | map(attribute='mesh.id') | unique | length > 1

- name: Require the members' names in the inventory
  ansible.builtin.fail:
    msg: "{{ item }} is the member {{ _keel_statuses[item].self.name }}. Give the host that name in the inventory."
  loop: "{{ _keel_members }}"
  when: _keel_statuses[item].self.name.split('~')[0] != item
