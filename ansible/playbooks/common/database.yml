---
- name: Check the inventory
  ansible.builtin.import_playbook: group.yml

# Without this play, a playbook that finds no host of the database would succeed.
- name: Check the database's group
  hosts: all,localhost
  gather_facts: false
  strategy: linear
  any_errors_fatal: true
  tasks:
    - name: Require hosts in the group postgresql
      ansible.builtin.assert:
        that: groups.postgresql | default(groups.keel) | length > 0
        fail_msg: >-
          The inventory's group postgresql is empty.
          Hint: add the database's hosts to that group, or delete the group to use all hosts of the group keel.
        quiet: true
      run_once: true
