---
# Every playbook that may move the primary ends with this play.
- name: Move the primary to the host that the inventory names
  hosts: "{{ 'postgresql' if 'postgresql' in groups else 'keel' }}"
  gather_facts: false
  become: true
  strategy: linear
  tasks:
    - name: Say that the run lacks that host
      ansible.builtin.debug:
        msg: "Warning: postgresql_primary names {{ postgresql_primary }}, which is no database host of this run."
      when: postgresql_primary | default('') is truthy and postgresql_primary not in ansible_play_hosts
      run_once: true

    - name: Make that host the primary
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: take_over
      when: postgresql_primary | default('') == inventory_hostname
