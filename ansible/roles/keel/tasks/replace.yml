---
# Replaces the members keel_dead with the hosts that now have their names in the inventory.
- name: Require a survivor
  ansible.builtin.assert:
    that: keel_members | difference(keel_dead) | length > 0
    fail_msg: No other member responds. If all machines are lost, follow docs/recovery.md.
    quiet: true

- name: Replace {{ keel_dead | join(', ') }}
  vars:
    keel_living: "{{ keel_members | reject('in', keel_dead) }}"
    keel_operator: >-
      {{ keel_survivor | default(keel_living | reject('in', keel_hosts_without_etcd) | first) | default(keel_living[0]) }}
    # The members that the mesh still lists, although their hosts are new machines.
    keel_outdated: >-
      {{ keel_statuses[keel_operator].members | selectattr('name', 'in', keel_dead)
         | rejectattr('name', 'in', keel_members + keel_joining) }}
    keel_verb: [mesh, replace, --key, /dev/stdin, --yes]
    keel_command: "{{ [keel_verb, keel_targets] | flatten }}"
    keel_key: "{{ lookup('file', keel_key_path) }}"
  block:
    - name: Require that keel_survivor has survived
      ansible.builtin.assert:
        that: keel_operator in keel_members | difference(keel_dead)
        fail_msg: Set keel_survivor to one of {{ keel_members | reject('in', keel_dead) | join(', ') }}.
        quiet: true

    # For a day after a replacement, keel takes the name for the machine that was replaced then.
    - name: Ask which members the names stand for
      keel.cluster.run:
        command: "{{ keel_verb + keel_dead + ['--dry-run'] }}"
        stdin: "{{ keel_key }}"
        statuses: [0, 3]
        read_only: true
      delegate_to: "{{ keel_operator }}"
      when: keel_outdated | length > 0
      register: keel_by_name
      no_log: true

    # The other names stay plain, because keel recognizes a repeated command by them.
    - name: Use the address of a member that its name does not select
      vars:
        keel_selected: >-
          {{ keel_by_name.json.steps | default([]) | selectattr('action', 'eq', 'sign-removal') | map(attribute='subject') }}
        keel_missed: "{{ keel_outdated | rejectattr('name', 'in', keel_selected) | items2dict('name', 'address') }}"
      ansible.builtin.set_fact:
        keel_targets: "{{ keel_dead | reject('in', keel_missed) + keel_missed.values() | list }}"

    - name: Plan the replacement
      keel.cluster.run:
        command: "{{ keel_command + ['--dry-run'] }}"
        stdin: "{{ keel_key }}"
        refusals: [reset-not-newest, replace-not-in-cluster, replace-elsewhere]
        read_only: true
      delegate_to: "{{ keel_operator }}"
      register: keel_plan
      no_log: true

    - name: Require the right survivor
      ansible.builtin.fail:
        msg: >-
          {{ keel_operator }}: {{ keel_plan.json.summary }}. Hint: {{ keel_plan.json.remedy }}.
          To choose the member that runs the command, add `-e keel_survivor=NAME`.
      when: keel_plan.rc != 0

    # A new machine that has joined before the removal shares its name, and is called NAME~ID.
    - name: Require new machines
      ansible.builtin.assert:
        that: keel_statuses[item].self.name != item
        fail_msg: The host {{ item }} is still the old member. Give it the new machine's address in the inventory.
        quiet: true
      loop: >-
        {{ keel_plan.json.steps | selectattr('action', 'eq', 'sign-removal') | map(attribute='subject')
           | select('in', keel_members) }}

    - name: Show the plan
      ansible.builtin.debug:
        msg: "{{ keel_plan.json.steps | map(attribute='why') + keel_plan.json.cautions | map('split', '\n') | flatten }}"
      changed_when: ansible_check_mode and keel_plan.json.steps | length > 0

    - name: Reconnect the members that are cut off
      ansible.builtin.include_tasks: reconnect.yml
      when: not ansible_check_mode and 'wait' in keel_plan.json.steps | map(attribute='action')

    - name: Remove the dead members
      keel.cluster.run:
        command: "{{ keel_command }}"
        stdin: "{{ keel_key }}"
        repeat_seconds: 600
      delegate_to: "{{ keel_operator }}"
      when: not ansible_check_mode
      register: keel_replaced
      changed_when: keel_plan.json.steps | length > 0
      no_log: true

    # Two machines behind NAT cannot reach each other. So public machines join first, and one of them
    # invites the others in that case. The survivor then cancels its unused tokens.
    - name: Join the new machines
      vars:
        keel_awaited: "{{ keel_replaced.json.tokens | default([]) | map(attribute='name') }}"
        keel_relays: "{{ keel_public_hosts | select('in', keel_members + keel_awaited) }}"
        keel_is_direct: "{{ not keel_relays or [keel_operator, keel_joiner] | intersect(keel_relays) | length > 0 }}"
        keel_inviter: "{{ keel_operator if keel_is_direct else keel_relays[0] }}"
        keel_tokens: "{{ keel_replaced.json.tokens if keel_is_direct else [] }}"
      ansible.builtin.include_tasks: join.yml
      loop: "{{ (keel_public_hosts + keel_awaited) | unique | select('in', keel_awaited) }}"
      loop_control:
        loop_var: keel_joiner

    - name: Move the signer to a public member, if keel suggests that
      ansible.builtin.include_tasks: signer.yml
      loop: >-
        {{ keel_replaced.json.next | default([]) | selectattr('command', 'match', 'keel mesh etcd signer move ') }}
      loop_control:
        loop_var: keel_next
        label: "{{ keel_next.command }}"
