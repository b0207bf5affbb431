---
- name: Wait until the new machine is a voter
  keel.cluster.run:
    command: [mesh, status, --wait, "{{ keel_wait }}"]
    read_only: true
  delegate_to: "{{ _keel_next.on }}"

- name: Move the signer
  keel.cluster.run:
    command: "{{ _keel_next.command.split()[1:] }}"
    repeat_seconds: 120
  delegate_to: "{{ _keel_next.on }}"
