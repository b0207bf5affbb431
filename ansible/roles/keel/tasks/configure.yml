---
# Opens the firewall, and writes and applies the spec. A webhook's URL is a secret, so no task logs
# the spec.
- name: Read the spec
  keel.cluster.run:
    command: [spec, show]
    read_only: true
  register: _keel_shown
  no_log: true

- name: Read the spec's file
  ansible.builtin.command:
    cmd: cat /etc/keel/spec.yaml
    strip_empty_ends: false
  register: _keel_file
  check_mode: false
  changed_when: false
  failed_when: false
  no_log: true

# Only `keel mesh leave` checks that etcd can do without a vote.
- name: Check whether a host without etcd still votes
  when: not keel_etcd | default(true) | bool
  block:
    - name: Look for etcd's state
      ansible.builtin.stat:
        path: /var/lib/keel/etcd/cluster.json
      register: _keel_cluster

    - name: Require that the host has left etcd
      ansible.builtin.assert:
        that: not _keel_cluster.stat.exists
        fail_msg: >-
          {{ inventory_hostname }} is a member of etcd, but keel_etcd is false.
          Run `keel mesh leave` on {{ inventory_hostname }}, and then run the playbook again.
        quiet: true

# keel itself writes overlays.etcd. `to_json` decrypts the values from Ansible's vault.
- name: Combine the host's settings with the inventory's
  vars:
    _keel_public: "{{ {'network': {'wireguard': {'endpoints': keel_endpoints}}} if keel_endpoints is defined else {} }}"
    _keel_fixed:
      node: {name: "{{ inventory_hostname }}"}
      overlays: {etcd: null}
    _keel_without_etcd: {installation: {mode: cloud}, overlays: {etcd: disabled}}
    _keel_with_etcd: {installation: {mode: cloud_advanced}}
    _keel_mode: "{{ {} if keel_etcd is undefined else _keel_with_etcd if keel_etcd | bool else _keel_without_etcd }}"
    _keel_place: "{{ {'node': {'site': keel_site}} if keel_site is defined else {} }}"
    _keel_declared: "{{ {'services': keel_services} if keel_services is defined else {} }}"
  ansible.builtin.set_fact:
    _keel_combined: >-
      {{ _keel_public | combine(keel_spec, _keel_fixed, _keel_mode, _keel_place, _keel_declared, recursive=true)
         | to_json | from_json
         | keel.cluster.spec_file(text=_keel_file.stdout, written=_keel_file.stdout | from_yaml or {},
                                  shown=_keel_shown.json.spec, is_member=inventory_hostname in _keel_members) }}
  no_log: true

- name: Require that no entry of a list is lost
  ansible.builtin.assert:
    that: _keel_combined.conflicts | length == 0
    fail_msg: >-
      /etc/keel/spec.yaml has entries in {{ _keel_combined.conflicts | join(', ') }} that keel_spec lacks,
      and that may have been written by hand. Copy them to keel_spec in the inventory, or delete them from that file.
    quiet: true

- name: Check the settings
  keel.cluster.run:
    command: [spec, check, /dev/stdin]
    stdin: "{{ _keel_combined.text }}"
    statuses: [0, 2, 3]
    read_only: true
  register: _keel_checked
  no_log: true

- name: Require valid settings
  ansible.builtin.assert:
    that: _keel_checked.rc == 0
    fail_msg: >-
      {{ _keel_checked.json.summary | default('') | regex_replace('/dev/stdin: | [(]line [0-9]+[)]', '') }}.
      Correct keel_spec, keel_site, keel_services or keel_endpoints in the inventory.
    quiet: true

- name: Show the settings that the inventory lacks
  ansible.builtin.debug:
    msg: >-
      /etc/keel/spec.yaml keeps {{ _keel_combined.kept | join(', ') }}, which a replacement of this host would not get.
      Copy each setting to the inventory, or delete it from that file.
  when: _keel_combined.kept | length > 0

- name: Show the settings that the inventory overrides
  ansible.builtin.debug:
    msg: The inventory replaces the value of {{ _keel_combined.replaced | join(', ') }} in /etc/keel/spec.yaml.
  when: _keel_combined.replaced | length > 0

- name: Look for missing firewall rules
  vars:
    _keel_wireguard: "{{ _keel_combined.settings.network.wireguard }}"
  ansible.builtin.command:
    cmd: sh -s {{ _keel_wireguard.port | int }} {{ _keel_wireguard.interface | quote }}
    stdin: "{{ lookup('file', 'missing-rules') }}"
  register: _keel_rules
  check_mode: false
  changed_when: ansible_check_mode and _keel_rules.stdout | length > 0

- name: Add the firewall rules
  ansible.builtin.command: "{{ item }}"
  loop: "{{ _keel_rules.stdout_lines }}"
  changed_when: true

- name: Write the spec
  ansible.builtin.copy:
    dest: /etc/keel/spec.yaml
    content: "{{ _keel_combined.text }}"
    mode: "0640"
  diff: false
  register: _keel_spec

# Ansible does not sync a file, so a power cut could leave an empty spec.
- name: Sync the spec to the disk
  ansible.builtin.command:
    cmd: sync /etc/keel/spec.yaml /etc/keel
  changed_when: false

# The quota falls only when every host has heard that no other host asks for more. A host that is
# in no mesh yet refuses the command.
- name: Announce the changed spec
  ansible.builtin.command:
    cmd: keel mesh sync
  when: _keel_spec is changed  # noqa: no-handler
  changed_when: false
  failed_when: false

# Unlike `keel diff`, the dry run shows only what `keel spec apply` can change.
- name: Compare the host with its spec
  keel.cluster.run:
    command: [spec, apply, --dry-run]
    read_only: true
  register: _keel_diff

# keel postpones the restart of etcd while another voter is still restarting.
- name: Apply the spec, on one host at a time
  keel.cluster.run:
    command: [spec, apply]
  when: _keel_diff.json.steps | length > 0
  throttle: 1
  register: _keel_applied
  until: not _keel_applied.json.restart_due | default(false)
  retries: 24
