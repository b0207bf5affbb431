---
# Joins _keel_joiner through _keel_inviter. A token that _keel_tokens has for the joiner is used.
- name: Join {{ _keel_joiner }}
  vars:
    _keel_given: "{{ _keel_tokens | default([]) | selectattr('name', 'eq', _keel_joiner) }}"
    _keel_invite: "{{ _keel_given[0] if _keel_given else _keel_invited.json }}"
  block:
    - name: Invite {{ _keel_joiner }}
      keel.cluster.run:
        command: [mesh, invite, --life, 5m]
      delegate_to: "{{ _keel_inviter }}"
      when: _keel_given | length == 0
      register: _keel_invited
      no_log: true

    - name: Connect from behind NAT to {{ _keel_joiner }}
      vars:
        _keel_accept: "{{ ['mesh', 'accept', _keel_invite.invite] + hostvars[_keel_joiner].keel_endpoints }}"
      when: _keel_joiner in _keel_public_hosts and _keel_inviter not in _keel_public_hosts
      block:
        # Ansible does not show the refusal of a command that runs in the background.
        - name: Check the endpoints of {{ _keel_joiner }}
          keel.cluster.run:
            command: "{{ _keel_accept + ['--dry-run'] }}"
            repeat_seconds: 120
            read_only: true
          delegate_to: "{{ _keel_inviter }}"

        # This command and the join wait for each other. Its arguments are not secret.
        - name: Start connecting to {{ _keel_joiner }}
          ansible.builtin.command:
            argv: "{{ ['keel'] + _keel_accept }}"
          delegate_to: "{{ _keel_inviter }}"
          async: 300
          poll: 0
          changed_when: true

    - name: Join with the token on {{ _keel_joiner }}
      keel.cluster.run:
        command: [mesh, join, --token-file, "-"]
        stdin: "{{ _keel_invite.token }}"
        repeat_seconds: 120
      delegate_to: "{{ _keel_joiner }}"
      register: _keel_joined
      no_log: true
