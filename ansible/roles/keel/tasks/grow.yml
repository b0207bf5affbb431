---
# Creates the mesh if no host has one, and joins the other hosts of the play, public hosts first.
# An interrupted run may have left a first member without the recovery key, or a join that the
# inviter has not confirmed. The same command of keel finishes each of them.
- name: List the new hosts
  vars:
    keel_unconfirmed: >-
      {{ keel_members | zip(keel_members | map('extract', keel_statuses, 'warnings') | map('map', attribute='code'))
         | selectattr(1, 'contains', 'join-unconfirmed') | map('first') }}
    keel_unfinished: >-
      {{ keel_members | length == 1 and keel_statuses[keel_members[0]].overview | length == 1
         and not keel_statuses[keel_members[0]].recovery.recipient and keel_recovery_key is defined }}
    keel_confirmed: "{{ keel_members | reject('in', keel_unconfirmed) or keel_members }}"
    keel_others: >-
      {{ (keel_public_hosts + groups.keel) | unique | select('in', ansible_play_hosts) | reject('in', keel_confirmed) }}
    # The first member becomes the signer, so it has to run etcd.
    keel_first: "{{ (keel_others | reject('in', keel_hosts_without_etcd) or keel_others)[:1] }}"
  ansible.builtin.set_fact:
    keel_creates: "{{ keel_unfinished or keel_members | length == 0 }}"
    keel_inside: "{{ keel_confirmed or keel_first }}"
    keel_new: "{{ keel_others if keel_confirmed else keel_others | reject('in', keel_first) }}"

- name: Show the hosts that would create or join the mesh
  ansible.builtin.debug:
    msg: >-
      {{ ([keel_inside[0] ~ ' would create the mesh'] if keel_creates else [])
         + keel_new | map('regex_replace', '$', ' would join the mesh') }}
  when: ansible_check_mode and (keel_creates or keel_new | length > 0)
  changed_when: true

- name: Create the mesh
  vars:
    keel_founder: "{{ keel_inside[0] }}"
  ansible.builtin.include_tasks: create.yml
  when: keel_creates and not ansible_check_mode

- name: Join the new hosts
  vars:
    keel_earlier: "{{ keel_inside + keel_new[: keel_new.index(keel_joiner)] }}"
    keel_inviter: "{{ keel_earlier | select('in', keel_public_hosts) | first | default(keel_earlier[0]) }}"
  ansible.builtin.include_tasks: join.yml
  loop: "{{ keel_new }}"
  loop_control:
    loop_var: keel_joiner
  when: not ansible_check_mode
