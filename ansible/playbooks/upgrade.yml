---
- name: Check the inventory
  ansible.builtin.import_playbook: common/group.yml

- name: Upgrade keel and etcd, one member at a time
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

    # etcd and WireGuard keep running while keel is upgraded.
    - name: Upgrade keel
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: packages

    - name: Wait for the mesh
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait

    - name: Upgrade etcd
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: upgrade_etcd
      when: keel_ready.json.overview | selectattr('is_self') | selectattr('etcd_role') | length > 0

    - name: Wait for the mesh again
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait
