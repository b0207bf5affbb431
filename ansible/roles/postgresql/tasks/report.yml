---
- name: Give Patroni time to apply the settings
  ansible.builtin.wait_for:
    timeout: "{{ 2 * _keel_pg_loop_wait + 1 }}"
  when: _keel_pg_written is changed or _keel_pg_reload is changed

# Patroni's own flag can forget a setting that comes from the host's defaults.
- name: Look for settings that need a restart
  ansible.builtin.command:
    argv: [runuser, -u, postgres, --, psql, -XAtc, select name from pg_settings where pending_restart]
  register: _keel_pg_pending
  check_mode: false
  changed_when: false

- name: Report the settings that need a restart
  ansible.builtin.debug:
    msg: >-
      PostgreSQL needs a restart for {{ _keel_pg_pending.stdout_lines | join(', ') }}.
      Hint: run the playbook keel.cluster.postgresql_update, which restarts one host at a time.
  when: _keel_pg_pending.stdout != ''

- name: Report on the database
  ansible.builtin.debug:
    msg: "{{ lookup('template', 'report.txt.j2').splitlines() }}"
  run_once: true # noqa: run-once[task]
