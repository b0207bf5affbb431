---
# Replaces the members _keel_dead with the hosts that now have their names in the inventory.
- name: Require a survivor
  ansible.builtin.assert:
    that: _keel_members | difference(_keel_dead) | length > 0
    fail_msg: No other member responds. If all machines are lost, follow docs/recovery.md.
    quiet: true

- name: Replace {{ _keel_dead | join(', ') }}
  vars:
    _keel_living: "{{ _keel_members | reject('in', _keel_dead) }}"
    _keel_operator: >-
      {{ keel_survivor | default(_keel_living | reject('in', _keel_hosts_without_etcd) | first) | default(_keel_living[0]) }}
    # The members that the mesh still lists, although their hosts are new machines.
    _keel_outdated: >-
      {{ _keel_statuses[_keel_operator].members | selectattr('name', 'in', _keel_dead)
         | rejectattr('name', 'in', _keel_members + _keel_joining) }}
    _keel_verb: [mesh, replace, --key, /dev/stdin, --yes]
    _keel_command: "{{ [_keel_verb, _keel_targets] | flatten }}"
    _keel_key: "{{ lookup('file', _keel_key_path) }}"
  block:
    - name: Require that keel_survivor has survived
      ansible.builtin.assert:
        that: _keel_operator in _keel_members | difference(_keel_dead)
        fail_msg: Set keel_survivor to one of {{ _keel_members | reject('in', _keel_dead) | join(', ') }}.
        quiet: true

    # For a day after a replacement, keel takes the name for the machine that was replaced then.
    - name: Ask which members the names stand for
      keel.cluster.run:
        command: "{{ _keel_verb + _keel_dead + ['--dry-run'] }}"
        stdin: "{{ _keel_key }}"
        statuses: [0, 3]
        read_only: true
      delegate_to: "{{ _keel_operator }}"
      when: _keel_outdated | length > 0
      register: _keel_by_name
      no_log: true

    # The other names stay plain, because keel recognizes a repeated command by them.
    - name: Use the address of a member that its name does not select
      vars:
        _keel_selected: >-
          {{ _keel_by_name.json.steps | default([]) | selectattr('action', 'eq', 'sign-removal') | map(attribute='subject') }}
        _keel_missed: "{{ _keel_outdated | rejectattr('name', 'in', _keel_selected) | items2dict('name', 'address') }}"
      ansible.builtin.set_fact:
        _keel_targets: "{{ _keel_dead | reject('in', _keel_missed) + _keel_missed.values() | list }}"

    - name: Plan the replacement
      keel.cluster.run:
        command: "{{ _keel_command + ['--dry-run'] }}"
        stdin: "{{ _keel_key }}"
        refusals: [reset-not-newest, reset-begun, replace-not-in-cluster, replace-elsewhere]
        read_only: true
      delegate_to: "{{ _keel_operator }}"
      register: _keel_plan
      no_log: true

    - name: Require the right survivor
      ansible.builtin.fail:
        msg: >-
          {{ _keel_operator }}: {{ _keel_plan.json.summary }}. Hint: {{ _keel_plan.json.remedy }}.
          To choose the member that runs the command, add `-e keel_survivor=NAME`.
      when: _keel_plan.rc != 0

    # A new machine that has joined before the removal shares its name, and is called NAME~ID.
    - name: Require new machines
      ansible.builtin.assert:
        that: _keel_statuses[item].self.name != item
        fail_msg: The host {{ item }} is still the old member. Give it the new machine's address in the inventory.
        quiet: true
      loop: >-
        {{ _keel_plan.json.steps | selectattr('action', 'eq', 'sign-removal') | map(attribute='subject')
           | select('in', _keel_members) }}

    - name: Show the plan
      ansible.builtin.debug:
        msg: "{{ _keel_plan.json.steps | map(attribute='why') + _keel_plan.json.cautions | map('split', '\n') | flatten }}"
      changed_when: ansible_check_mode and _keel_plan.json.steps | length > 0

    - name: Reconnect the members that are cut off
      ansible.builtin.include_tasks: reconnect.yml
      when: not ansible_check_mode and 'wait' in _keel_plan.json.steps | map(attribute='action')

    - name: Remove the dead members
      keel.cluster.run:
        command: "{{ _keel_command }}"
        stdin: "{{ _keel_key }}"
        repeat_seconds: 600
      delegate_to: "{{ _keel_operator }}"
      when: not ansible_check_mode
      register: _keel_replaced
      changed_when: _keel_plan.json.steps | length > 0
      no_log: true

    # Two machines behind NAT cannot reach each other. So public machines join first, and one of them
    # invites the others in that case. The survivor then cancels its unused tokens.
    - name: Join the new machines
      vars:
        _keel_awaited: "{{ _keel_replaced.json.tokens | default([]) | map(attribute='name') }}"
        _keel_relays: "{{ _keel_public_hosts | select('in', _keel_members + _keel_awaited) }}"
        _keel_is_direct: "{{ not _keel_relays or [_keel_operator, _keel_joiner] | intersect(_keel_relays) | length > 0 }}"
        _keel_inviter: "{{ _keel_operator if _keel_is_direct else _keel_relays[0] }}"
        _keel_tokens: "{{ _keel_replaced.json.tokens if _keel_is_direct else [] }}"
      ansible.builtin.include_tasks: join.yml
      loop: "{{ (_keel_public_hosts + _keel_awaited) | unique | select('in', _keel_awaited) }}"
      loop_control:
        loop_var: _keel_joiner

    - name: Move the signer to a public member, if keel suggests that
      ansible.builtin.include_tasks: signer.yml
      loop: >-
        {{ _keel_replaced.json.next | default([]) | selectattr('command', 'match', 'keel mesh etcd signer move ') }}
      loop_control:
        loop_var: _keel_next
        label: "{{ _keel_next.command }}"
