---
# Without users and databases, this task still shows that the local port leads to the primary.
- name: Create the users and databases through the local port
  vars:
    _keel_pg_request:
      port: "{{ _keel_pg_local_port }}"
      users: "{{ _keel_pg_users }}"
      databases: "{{ _keel_pg_databases }}"
      dry_run: "{{ ansible_check_mode }}"
  keel.cluster.postgresql_program:
    command: [create_objects.py]
    stdin: "{{ _keel_pg_request | to_json }}"
  register: _keel_pg_objects
  until: _keel_pg_objects.rc != 75
  retries: "{{ 0 if ansible_check_mode else 12 }}"
  check_mode: false
  changed_when: _keel_pg_objects.stdout != ''
  ignore_errors: true # The next task shows the error, which no_log hides here.
  no_log: true

# A check has not set up the port, so the port may be missing.
- name: Report on the users and databases
  ansible.builtin.debug:
    msg: "{{ _keel_pg_objects.stdout_lines + _keel_pg_objects.stderr_lines }}"
  when: _keel_pg_objects is changed or _keel_pg_objects is failed
  failed_when: _keel_pg_objects.rc not in ([0, 75] if ansible_check_mode else [0])
