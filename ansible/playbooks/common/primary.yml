---
# Every playbook that may move the primary ends with this play.
- name: Move the primary to the host that the inventory names
  hosts: "{{ 'postgresql' if 'postgresql' in groups else 'keel' }}"
  gather_facts: false
  become: true
  tasks:
    - name: Make that host the primary
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: take_over
      when: postgresql_primary | default('') == inventory_hostname
