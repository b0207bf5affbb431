---
# A standby keeps a limit such as max_connections as high as its primary has it, so no switchover
# can lower the limit. The primary restarts in place instead, and the standbys restart after it.
- name: Require a spare host for the restart
  vars: {_keel_pg_question: spare}
  ansible.builtin.import_tasks: await.yml

- name: Restart PostgreSQL on the primary
  ansible.builtin.command:
    argv: "{{ _keel_pg_patronictl + ['restart', '--force', 'keel', _keel_pg_pending.name] }}"
  register: _keel_pg_lowered
  changed_when: true
  failed_when: "'Success: restart' not in _keel_pg_lowered.stdout"

- name: Wait for the standbys
  vars: {_keel_pg_question: spare, _keel_pg_restarted: true}
  ansible.builtin.import_tasks: await.yml
