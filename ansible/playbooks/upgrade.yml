---
- name: Check the inventory
  ansible.builtin.import_playbook: common/group.yml

- name: Upgrade keel, one member at a time
  hosts: keel
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    # apt can show an upgrade only after it has new indexes and the package files.
    - name: Refuse check mode
      ansible.builtin.assert:
        that: not ansible_check_mode
        fail_msg: This playbook does not support --check, and has changed nothing. Run it without --check.
        quiet: true

    - name: Look for keel
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: installed

    # etcd and WireGuard keep running while keel is upgraded.
    - name: Upgrade keel
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: packages

    - name: Wait for the mesh
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait

- name: Upgrade etcd, one member at a time
  hosts: keel
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Upgrade etcd, unless this member must be the last
      vars:
        _keel_may_postpone: true
      ansible.builtin.include_role:
        name: keel.cluster.keel
        tasks_from: upgrade_etcd
      when: _keel_ready.json.overview | selectattr('is_self') | selectattr('etcd_role') | length > 0

- name: Upgrade etcd on its leader
  hosts: keel
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Upgrade etcd where that was postponed
      vars:
        _keel_may_postpone: false
      ansible.builtin.include_role:
        name: keel.cluster.keel
        tasks_from: upgrade_etcd
      when: _keel_plan.json.rule is defined
