---
- name: End a check here, because the other tasks need Patroni
  ansible.builtin.meta: end_role
  when: ansible_check_mode and postgresql_service is changed

- name: Wait for the database
  run_once: true # noqa: run-once[task]
  block:
    # patronictl exits with 0 even if Patroni refuses, as it does while the standby starts.
    - name: Promote the survivor
      ansible.builtin.command:
        argv: "{{ postgresql_patronictl + ['failover', '--force', '--candidate', postgresql_promote] }}"
      when: postgresql_stranded | length > 0 and not ansible_check_mode
      register: postgresql_promotion
      changed_when: true
      failed_when: false
      until: (postgresql_promotion.stdout ~ postgresql_promotion.stderr) is search('Successfully|already the leader')
      retries: "{{ postgresql_wait_minutes | int * 12 }}"
      delay: 5

    # The first primary stores the settings that came with its data. After a move to a new mesh, those
    # do not admit the standbys.
    - name: Wait for the first primary
      ansible.builtin.command:
        argv: "{{ postgresql_patronictl + ['show-config'] }}"
      when: postgresql_shown.stdout == '' and not ansible_check_mode
      register: postgresql_first_settings
      changed_when: false
      until: postgresql_first_settings.stdout != ''
      retries: "{{ postgresql_wait_minutes | int * 20 }}"
      delay: 3

    - name: Update the first primary's settings
      ansible.builtin.include_tasks:
        file: settings.yml
        apply: {run_once: true}
      when: postgresql_first_settings is not skipped

    - name: Wait for the primary and its standbys
      vars:
        postgresql_members: "{{ postgresql_list.stdout | default('[]', true) | from_json }}"
        postgresql_primary: >-
          {{ postgresql_members | selectattr('Role', 'eq', 'Leader') | selectattr('State', 'eq', 'running') }}
        postgresql_standbys: >-
          {{ postgresql_members | selectattr('Role', 'eq', 'Quorum Standby') | selectattr('State', 'eq', 'streaming') }}
      ansible.builtin.command:
        argv: "{{ postgresql_patronictl + ['list', '--format', 'json'] }}"
      when: not ansible_check_mode
      register: postgresql_list
      changed_when: false
      until:
        - postgresql_primary | length == 1
        - postgresql_standbys | length > 0
        - postgresql_names is subset((postgresql_primary + postgresql_standbys) | map(attribute='Member'))
      retries: "{{ postgresql_wait_minutes | int * 12 }}"
      delay: 5

  rescue:
    - name: Name the next step
      ansible.builtin.fail:
        msg: >-
          The database is not ready. Hint: run `{{ postgresql_patronictl | join(' ') }} list`, and
          `journalctl -u patroni` on each host that is missing or not streaming. Then run the playbook again.
