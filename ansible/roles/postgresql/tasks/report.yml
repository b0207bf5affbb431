---
- name: Give Patroni time to apply the settings
  ansible.builtin.wait_for:
    timeout: "{{ 2 * _keel_pg_loop_wait + 1 }}"
  when: _keel_pg_written is changed or _keel_pg_reload is changed

- name: Look for reasons for a restart
  ansible.builtin.import_tasks: find_pending.yml

- name: Report the reasons for a restart
  ansible.builtin.debug:
    msg: >-
      PostgreSQL needs a restart for {{ _keel_pg_pending.restart | join(', ') }}.
      Hint: run the playbook keel.cluster.postgresql_update, which restarts one host at a time.
  when: _keel_pg_pending.restart | length > 0

- name: Say that the strict mode is still on
  ansible.builtin.debug:
    msg: >-
      Warning: while all standbys are away, another client of the replication can still confirm a commit.
      Hint: run the playbook without --limit, when all hosts respond.
  when: _keel_pg_left_out | length > 0 and _keel_pg_current.synchronous_mode_strict | default(false) | bool
  run_once: true # noqa: run-once[task]

- name: Report on the database
  ansible.builtin.debug:
    msg: "{{ lookup('template', 'report.txt.j2').splitlines() }}"
  run_once: true # noqa: run-once[task]
