---
- name: Check the inventory
  ansible.builtin.import_playbook: common/group.yml

- name: Give a program its credentials for etcd
  hosts: keel
  gather_facts: false
  become: true
  roles:
    - keel.cluster.credentials
