---
- name: Require a spare host for the restart
  vars: {_keel_pg_question: spare}
  ansible.builtin.import_tasks: await.yml

- name: Leave the role of the primary
  when: _keel_pg_pending.is_primary
  block:
    # With a named candidate, the other standbys would sleep for two seconds before they follow
    # the new primary, and commits wait for a standby.
    - name: Hand over to a standby
      ansible.builtin.command:
        argv: "{{ _keel_pg_patronictl + ['switchover', '--force', '--leader', _keel_pg_pending.name] }}"
      register: _keel_pg_switchover
      changed_when: true
      failed_when: false

    # patronictl 4.0.7 exits with 0 even if Patroni refuses.
    - name: Require a new primary
      ansible.builtin.fail:
        msg: >-
          Patroni has not confirmed the switchover.
          {{ (_keel_pg_switchover.stdout_lines[-1:] + _keel_pg_switchover.stderr_lines[-1:]) | join(' ') }}
          Hint: run `journalctl -u patroni` on this host. Then run the playbook again.
      when: "'Successfully switched over' not in _keel_pg_switchover.stdout"

    - name: Wait for the former primary
      vars: {_keel_pg_question: works, _keel_pg_restarted: true}
      ansible.builtin.import_tasks: await.yml

    - name: Wait for the other standbys
      vars: {_keel_pg_question: spare}
      ansible.builtin.import_tasks: await.yml

- name: Restart Patroni and PostgreSQL
  ansible.builtin.systemd_service:
    name: patroni
    state: restarted
    daemon_reload: true

- name: Wait for this host
  vars: {_keel_pg_question: works, _keel_pg_restarted: true}
  ansible.builtin.import_tasks: await.yml
