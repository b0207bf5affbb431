---
# Without this play, a playbook that finds no host would succeed.
- name: Check the inventory
  hosts: all,localhost
  gather_facts: false
  strategy: linear
  any_errors_fatal: true
  tasks:
    - name: Require the group keel
      ansible.builtin.assert:
        that: groups.keel | default([]) | length > 0
        fail_msg: The inventory has no host in the group keel. Add the hosts to it, and name the inventory with -i.
        quiet: true
      run_once: true
