---
# Every playbook that may move the primary ends with this play.
- name: Move the primary to the host that the inventory names
  hosts: "{{ 'postgresql' if 'postgresql' in groups else 'keel' }}"
  gather_facts: false
  become: true
  strategy: linear
  vars:
    _keel_pg_wishes: >-
      {{ query('keel.cluster.variable', 'postgresql_primary', hosts=ansible_play_hosts, may_be_foreign=true, default='') }}
    _keel_pg_chosen: "{{ _keel_pg_wishes | keel.cluster.postgresql_choose_primary(ansible_play_hosts) }}"
  tasks:
    - name: Say that the inventory names no host of the run
      ansible.builtin.debug:
        msg: "{{ _keel_pg_chosen.warning }}"
      when: _keel_pg_chosen.warning != ''
      run_once: true

    - name: Make that host the primary
      ansible.builtin.include_role:
        name: keel.cluster.postgresql
        tasks_from: take_over
      when: _keel_pg_chosen.name == inventory_hostname
