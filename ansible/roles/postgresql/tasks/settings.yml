---
# Patroni reads the settings in its file only when it creates the database.
- name: Read the settings in etcd
  ansible.builtin.command:
    argv: "{{ _keel_pg_patronictl + ['show-config'] }}"
  register: _keel_pg_shown
  check_mode: false
  changed_when: false

- name: Update the settings in etcd
  vars:
    _keel_pg_patch: >-
      {{ _keel_pg_current | keel.cluster.postgresql_settings_patch(
           _keel_pg_settings | combine({} if _keel_pg_left_out else _keel_pg_settings_for_all_hosts),
           _keel_pg_parameters, _keel_pg_status.json.mesh.prefix, _keel_pg_access_rules) }}
  when: _keel_pg_shown.stdout != '' and _keel_pg_patch | length > 0
  block:
    - name: Show the new settings
      ansible.builtin.debug:
        var: _keel_pg_patch
      changed_when: ansible_check_mode

    - name: Write the settings
      ansible.builtin.command:
        argv: "{{ _keel_pg_patronictl + ['edit-config', '--apply', '-', '--force', '--quiet'] }}"
        stdin: "{{ _keel_pg_patch | to_json }}"
      register: _keel_pg_written
      changed_when: true
