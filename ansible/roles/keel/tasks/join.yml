---
# Joins keel_joiner through keel_inviter. A token that keel_tokens has for the joiner is used.
- name: Join {{ keel_joiner }}
  vars:
    keel_given: "{{ keel_tokens | default([]) | selectattr('name', 'eq', keel_joiner) }}"
    keel_invite: "{{ keel_given[0] if keel_given else keel_invited.json }}"
  block:
    - name: Invite {{ keel_joiner }}
      keel.cluster.run:
        command: [mesh, invite, --life, 5m]
      delegate_to: "{{ keel_inviter }}"
      when: keel_given | length == 0
      register: keel_invited
      no_log: true

    - name: Connect from behind NAT to {{ keel_joiner }}
      vars:
        keel_accept: "{{ ['mesh', 'accept', keel_invite.invite] + hostvars[keel_joiner].keel_endpoints }}"
      when: keel_joiner in keel_public_hosts and keel_inviter not in keel_public_hosts
      block:
        # Ansible does not show the refusal of a command that runs in the background.
        - name: Check the endpoints of {{ keel_joiner }}
          keel.cluster.run:
            command: "{{ keel_accept + ['--dry-run'] }}"
            repeat_seconds: 120
            read_only: true
          delegate_to: "{{ keel_inviter }}"

        # This command and the join wait for each other. Its arguments are not secret.
        - name: Start connecting to {{ keel_joiner }}
          ansible.builtin.command:
            argv: "{{ ['keel'] + keel_accept }}"
          delegate_to: "{{ keel_inviter }}"
          async: 300
          poll: 0
          changed_when: true

    - name: Join with the token on {{ keel_joiner }}
      keel.cluster.run:
        command: [mesh, join, --token-file, "-"]
        stdin: "{{ keel_invite.token }}"
        repeat_seconds: 120
      delegate_to: "{{ keel_joiner }}"
      register: keel_joined
      no_log: true
