---
# Invariant: the passwords are replaced only if every host can get them now, and the primary can set
# them. A host with other passwords than the database's can neither stream nor be promoted.
- name: Look for the primary
  keel.cluster.postgresql_program:
    command: [set-passwords, "0", --dry-run]
    read_only: true
  when: _keel_pg_is_configured
  register: _keel_pg_primary_sought

- name: Require all hosts, and a primary
  ansible.builtin.assert:
    that:
      - _keel_pg_left_out | length == 0
      - _keel_pg_surveys | map(attribute='_keel_pg_primary_sought.stdout', default='') | select | length == 1
    fail_msg: >-
      New passwords need all hosts of the database, and a primary. The passwords are unchanged.
      Hint: run the playbook without --limit and without keel_postgresql_new_passwords, until it succeeds on all hosts.
      Take a lost host out of the inventory first. That run may keep the old passwords, so then repeat this run.
    quiet: true
  run_once: true # noqa: run-once[task]

- name: Choose the new passwords
  ansible.builtin.import_tasks: create_passwords.yml
