---
# A standby keeps a limit such as max_connections as high as its primary has it, so no switchover
# can lower the limit. The primary restarts in place instead, and the standbys restart after it.
- name: Require a spare host for the restart
  vars: {postgresql_question: spare}
  ansible.builtin.import_tasks: await.yml

- name: Restart PostgreSQL on the primary
  ansible.builtin.command:
    argv: "{{ postgresql_patronictl + ['restart', '--force', 'keel', postgresql_pending.name] }}"
  register: postgresql_lowered
  changed_when: true
  failed_when: "'Success: restart' not in postgresql_lowered.stdout"

- name: Wait for the standbys
  vars: {postgresql_question: spare, postgresql_restarted: true}
  ansible.builtin.import_tasks: await.yml
