---
- name: Check the inventory
  ansible.builtin.import_playbook: common/group.yml

- name: Set up the mesh
  hosts: keel
  gather_facts: false
  become: true
  strategy: linear
  any_errors_fatal: true
  tasks:
    - name: Check the variables
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: variables

    - name: Install keel
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: install

    - name: Find the mesh
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: survey
      run_once: true

    - name: Check the new hosts
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: admit
      run_once: true

    - name: Configure keel
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: configure
      when: not (ansible_check_mode and _keel_package is changed)

    - name: Create the mesh, and join the new hosts
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: grow
      run_once: true

    - name: Wait for the mesh
      ansible.builtin.import_role:
        name: keel.cluster.keel
        tasks_from: wait
      when: not ansible_check_mode
