---
# Decides whether the hosts of the play may create or join a mesh, and changes nothing.
- name: Check that a mesh may be created
  when: _keel_members | length == 0
  block:
    - name: Require every host of the inventory
      vars:
        _keel_left_out: "{{ groups.keel | difference(ansible_play_hosts) | union(_keel_silent) | sort }}"
      ansible.builtin.fail:
        msg: >-
          No host that responds is in a mesh. A mesh is created only in a run that reaches every host,
          and this run lacks {{ _keel_left_out | join(', ') }}. Run the playbook again without --limit.
      when: _keel_left_out | length > 0

    - name: Require that no join is unfinished
      ansible.builtin.fail:
        msg: >-
          {{ item }} has begun to join a mesh. Add a member of that mesh to the inventory, or run
          `keel mesh join --discard-pending` on {{ item }}.
      loop: "{{ _keel_joining }}"

    - name: Require a public host and a place for the recovery key
      ansible.builtin.fail:
        msg: >-
          A new mesh needs keel_endpoints for a host that the other hosts can reach, and
          keel_recovery_key, which names a file on this machine.
      when: _keel_public_hosts | length == 0 or keel_recovery_key is undefined

    - name: Require the directory of the recovery key
      ansible.builtin.assert:
        that: _keel_key_path | dirname is directory
        fail_msg: This machine has no directory {{ _keel_key_path | dirname }}. Create it, or change keel_recovery_key.
        quiet: true

- name: Require that no member was reinstalled
  vars:
    _keel_listed: "{{ _keel_statuses.values() | map(attribute='overview') | flatten | map(attribute='name') }}"
    _keel_lost: "{{ ansible_play_hosts | select('in', _keel_listed) | reject('in', _keel_members + _keel_joining) }}"
  ansible.builtin.assert:
    that: _keel_lost | length == 0
    fail_msg: >-
      The mesh has a member {{ _keel_lost | join(', ') }}, but the host of that name is in no mesh.
      If the host was reinstalled, run
      `ansible-playbook keel.cluster.replace -e keel_replace={{ _keel_lost | join(',') }}`.
    quiet: true
