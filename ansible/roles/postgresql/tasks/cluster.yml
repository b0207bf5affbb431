---
- name: End a check here, because the other tasks need Patroni
  ansible.builtin.meta: end_role
  when: ansible_check_mode and _keel_pg_service is changed

- name: Let the survivor be promoted without the other hosts
  keel.cluster.postgresql_program:
    command: [failover, consent]
  when: _keel_pg_stranded | length > 0 and _keel_pg_promote == _keel_pg_self.name

- name: Wait for the database
  run_once: true # noqa: run-once[task]
  block:
    # patronictl 4.0.7 exits with 0 even if Patroni refuses, as it does while the standby starts.
    - name: Promote the survivor
      ansible.builtin.command:
        argv: "{{ _keel_pg_patronictl + ['failover', '--force', '--candidate', _keel_pg_promote] }}"
      when: _keel_pg_stranded | length > 0 and not ansible_check_mode
      register: _keel_pg_promotion
      changed_when: true
      failed_when: false
      until: (_keel_pg_promotion.stdout ~ _keel_pg_promotion.stderr) is search('Successfully|already the leader')
      retries: "{{ _keel_pg_wait_minutes | int * 12 }}"
      delay: 5

    - name: Say what commits wait for
      ansible.builtin.debug:
        msg: >-
          Commits, and this run, wait until a standby streams from {{ _keel_pg_promote }}.
          Start Patroni now on each host where you have stopped it.
      when: _keel_pg_promotion is not skipped

    # The first primary stores the settings that came with its data. After a move to a new mesh, those
    # do not admit the standbys.
    - name: Wait for the first primary
      ansible.builtin.command:
        argv: "{{ _keel_pg_patronictl + ['show-config'] }}"
      when: _keel_pg_shown.stdout == '' and not ansible_check_mode
      register: _keel_pg_first_settings
      changed_when: false
      until: _keel_pg_first_settings.stdout != ''
      retries: "{{ _keel_pg_wait_minutes | int * 20 }}"
      delay: 3

    - name: Update the first primary's settings
      ansible.builtin.include_tasks:
        file: settings.yml
        apply: {run_once: true}
      when: _keel_pg_first_settings is not skipped

    - name: Give a primary that has just started the passwords
      ansible.builtin.import_tasks: set_passwords.yml
      vars: {_keel_pg_seconds: 90}
      when: not ansible_check_mode
      run_once: false

    - name: Wait for the primary and its standbys
      vars:
        _keel_pg_members: "{{ _keel_pg_list.stdout | default('[]', true) | from_json }}"
        _keel_pg_primary: >-
          {{ _keel_pg_members | selectattr('Role', 'eq', 'Leader') | selectattr('State', 'eq', 'running') }}
        _keel_pg_standbys: >-
          {{ _keel_pg_members | selectattr('Role', 'eq', 'Quorum Standby') | selectattr('State', 'eq', 'streaming') }}
      ansible.builtin.command:
        argv: "{{ _keel_pg_patronictl + ['list', '--format', 'json'] }}"
      when: not ansible_check_mode
      register: _keel_pg_list
      changed_when: false
      until:
        - _keel_pg_primary | length == 1
        - _keel_pg_standbys | length > 0
        - _keel_pg_names is subset((_keel_pg_primary + _keel_pg_standbys) | map(attribute='Member'))
      retries: "{{ _keel_pg_wait_minutes | int * 12 }}"
      delay: 5

    - name: Stop counting on the hosts that have left the inventory
      keel.cluster.postgresql_program:
        command: "{{ ['failover', 'keep-hosts'] + _keel_pg_all_names }}"
      # A host outside the run may have another name in the mesh.
      when: _keel_pg_left_out is subset(_keel_pg_status.json.overview | map(attribute='name'))
      register: _keel_pg_kept
      changed_when: _keel_pg_kept.stdout != ''
      until: _keel_pg_kept.rc == 0
      retries: "{{ _keel_pg_wait_minutes | int * 6 }}"
      delay: 5

  rescue:
    - name: Name the next step
      ansible.builtin.fail:
        msg: >-
          The database is not ready. Hint: run `{{ _keel_pg_patronictl | join(' ') }} list`, and
          `journalctl -u patroni` on each host that is missing or not streaming. Then run the playbook again.
