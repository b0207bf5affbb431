---
- name: End a check here, because the other tasks need Patroni
  ansible.builtin.meta: end_role
  when: ansible_check_mode and postgresql_service is changed

- name: Wait for the database, and update its settings
  run_once: true # noqa: run-once[task]
  block:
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

    # Patroni reads the settings in its file only when it creates the database.
    - name: Read the settings in etcd
      ansible.builtin.command:
        argv: "{{ postgresql_patronictl + ['show-config'] }}"
      register: postgresql_shown
      check_mode: false
      changed_when: false

    # A host that this run leaves out may have a longer election timeout, and need longer timeouts.
    - name: Update the settings in etcd
      vars:
        postgresql_current: "{{ postgresql_shown.stdout | from_yaml }}"
      when:
        - postgresql_hosts is subset(ansible_play_hosts)
        - postgresql_current | combine(postgresql_settings, recursive=true) != postgresql_current
      block:
        - name: Show the new settings
          ansible.builtin.debug:
            var: postgresql_settings
          changed_when: ansible_check_mode

        - name: Write the settings
          ansible.builtin.command:
            argv: "{{ postgresql_patronictl + ['edit-config', '--apply', '-', '--force', '--quiet'] }}"
            stdin: "{{ postgresql_settings | to_json }}"
          changed_when: true

  rescue:
    - name: Name the next step
      ansible.builtin.fail:
        msg: >-
          The database is not ready. Hint: run `{{ postgresql_patronictl | join(' ') }} list`, and
          `journalctl -u patroni` on each host that is missing or not streaming. Then run the playbook again.
