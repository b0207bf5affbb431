---
# The inventory's ansible_become would override the keyword `become`, but not a task's variable.
- name: Create the recovery key on this machine
  ansible.builtin.command:
    argv: [age-keygen, -o, "{{ _keel_key_path }}"]
    creates: "{{ _keel_key_path }}"
  delegate_to: localhost
  vars: {ansible_become: false}

- name: Read the public part of the recovery key
  ansible.builtin.command:
    argv: [age-keygen, -y, "{{ _keel_key_path }}"]
  delegate_to: localhost
  vars: {ansible_become: false}
  register: _keel_recipient
  changed_when: false
  failed_when: false

- name: Require a key of age
  ansible.builtin.assert:
    that: _keel_recipient.rc == 0
    fail_msg: >-
      `age-keygen -y` cannot read a private key from {{ _keel_key_path }}.
      Set keel_recovery_key to a file that age-keygen has written, or to a new file.
    quiet: true

# The mesh must not outlive its key if this machine loses power.
- name: Sync the recovery key to the disk
  ansible.builtin.command:
    argv: [sync, "{{ _keel_key_path }}", "{{ _keel_key_path | realpath | dirname }}"]
  delegate_to: localhost
  vars: {ansible_become: false}
  changed_when: false

- name: Create the mesh on {{ _keel_founder }}
  keel.cluster.run:
    command: [mesh, create, --recovery-recipient, "{{ _keel_recipient.stdout }}"]
  delegate_to: "{{ _keel_founder }}"
