---
- name: Say that there is no backup
  ansible.builtin.debug:
    msg: >-
      The database has no backup, so a dropped table is lost for good.
      Hint: set postgresql_backup_repository, as "Backups" in docs/postgresql.md describes.
  when: not _keel_backup_wanted
  run_once: true

- name: Name the hosts that may lack the new settings
  ansible.builtin.debug:
    msg: >-
      Warning: this run has left out {{ _keel_pg_left_out | join(', ') }}. A primary there may archive to
      another repository, or to none. Hint: run the playbook without --limit, when all hosts respond.
  when: _keel_pg_left_out | length > 0 and _keel_backup_tried.stdout | default('') == 'changed'

- name: Start the backups
  when: _keel_backup_wanted and not ansible_check_mode
  block:
    - name: Make a backup on the primary, if one is due
      ansible.builtin.command:
        cmd: "{{ _keel_backup_program }} begin"
      async: "{{ _keel_backup_seconds }}"
      poll: 5
      register: _keel_backup_begun
      changed_when: "'Created' in _keel_backup_begun.stdout | default('')"

    - name: Read the list of backups on every host
      ansible.builtin.command:
        cmd: "{{ _keel_backup_program }} summary"
      register: _keel_backup_summary
      changed_when: false

    - name: Say what can be restored
      ansible.builtin.debug:
        msg: "{{ _keel_backup_restored.stdout_lines | default([]) + [_keel_backup_summary.stdout] }}"
      run_once: true

  rescue:
    - name: Name the next step
      ansible.builtin.fail:
        msg: >-
          The database runs, but its backups fail.
          {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}
          When the repository works, run the playbook keel.cluster.postgresql.
