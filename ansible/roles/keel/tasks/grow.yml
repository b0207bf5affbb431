---
# Creates the mesh if no host has one, and joins the other hosts of the play, public hosts first.
# An interrupted run may have left a first member without the recovery key, or a join that the
# inviter has not confirmed. The same command of keel finishes each of them.
- name: List the new hosts
  vars:
    _keel_unconfirmed: >-
      {{ _keel_members | zip(_keel_members | map('extract', _keel_statuses, 'warnings') | map('map', attribute='code'))
         | selectattr(1, 'contains', 'join-unconfirmed') | map('first') }}
    _keel_unfinished: >-
      {{ _keel_members | length == 1 and _keel_statuses[_keel_members[0]].overview | length == 1
         and not _keel_statuses[_keel_members[0]].recovery.recipient and keel_recovery_key is defined }}
    _keel_confirmed: "{{ _keel_members | reject('in', _keel_unconfirmed) or _keel_members }}"
    _keel_others: >-
      {{ (_keel_public_hosts + groups.keel) | unique | select('in', ansible_play_hosts) | reject('in', _keel_confirmed) }}
    # The first member becomes the signer, so it has to run etcd.
    _keel_first: "{{ (_keel_others | reject('in', _keel_hosts_without_etcd) or _keel_others)[:1] }}"
  ansible.builtin.set_fact:
    _keel_creates: "{{ _keel_unfinished or _keel_members | length == 0 }}"
    _keel_inside: "{{ _keel_confirmed or _keel_first }}"
    _keel_new: "{{ _keel_others if _keel_confirmed else _keel_others | reject('in', _keel_first) }}"

- name: Show the hosts that would create or join the mesh
  ansible.builtin.debug:
    msg: >-
      {{ ([_keel_inside[0] ~ ' would create the mesh'] if _keel_creates else [])
         + _keel_new | map('regex_replace', '$', ' would join the mesh') }}
  when: ansible_check_mode and (_keel_creates or _keel_new | length > 0)
  changed_when: true

- name: Create the mesh
  vars:
    _keel_founder: "{{ _keel_inside[0] }}"
  ansible.builtin.include_tasks: create.yml
  when: _keel_creates and not ansible_check_mode

- name: Join the new hosts
  vars:
    _keel_earlier: "{{ _keel_inside + _keel_new[: _keel_new.index(_keel_joiner)] }}"
    _keel_inviter: "{{ _keel_earlier | select('in', _keel_public_hosts) | first | default(_keel_earlier[0]) }}"
  ansible.builtin.include_tasks: join.yml
  loop: "{{ _keel_new }}"
  loop_control:
    loop_var: _keel_joiner
  when: not ansible_check_mode
