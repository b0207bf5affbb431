---
# Refuses the mistakes in the inventory that keel would see too late, or not at all.
- name: Require names that keel accepts
  vars:
    _keel_invalid: "{{ groups.keel | reject('match', '[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$') }}"
  ansible.builtin.assert:
    that: _keel_invalid | length == 0
    fail_msg: >-
      Rename {{ _keel_invalid | join(', ') }} in the inventory, and put the address into ansible_host.
      A member's name has only lower-case letters, digits and inner hyphens.
    quiet: true
  run_once: true

- name: Require variables of the right type
  ansible.builtin.assert:
    that:
      - keel_endpoints | default([]) | type_debug == 'list'
      - keel_spec is mapping
      - keel_etcd | default(true) | string | lower in ['true', 'false', 'yes', 'no']
    fail_msg: >-
      keel_endpoints must be a list, such as ['203.0.113.7:51820'] in YAML,
      or `keel_endpoints="['203.0.113.7:51820']"` on the host's line of an INI inventory.
      keel_etcd must be true or false.
      keel_spec must be a mapping, such as {etcd: {quota_mb: 512}}. Correct the inventory.
    quiet: true
