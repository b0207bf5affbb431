---
- name: Say that there is no backup
  ansible.builtin.debug:
    msg: >-
      The database has no backup, so a dropped table is lost for good.
      Hint: set postgresql_backup_repository, as docs/postgresql-backup.md describes.
  when: not postgresql_backup_wanted
  run_once: true

- name: Name the hosts that may lack the new settings
  ansible.builtin.debug:
    msg: >-
      Warning: this run has left out {{ postgresql_left_out | join(', ') }}. A primary there may archive to
      another repository, or to none. Hint: run the playbook without --limit, when all hosts respond.
  when: postgresql_left_out | length > 0 and postgresql_backup_tried.stdout | default('') == 'changed'

- name: Start the backups
  when: postgresql_backup_wanted and not ansible_check_mode
  block:
    - name: Make a backup on the primary, if one is due
      ansible.builtin.command:
        cmd: "{{ postgresql_backup_program }} begin"
      async: "{{ postgresql_backup_seconds }}"
      poll: 5
      register: postgresql_backup_begun
      changed_when: "'Created' in postgresql_backup_begun.stdout | default('')"

    - name: Read the list of backups on every host
      ansible.builtin.command:
        cmd: "{{ postgresql_backup_program }} summary"
      register: postgresql_backup_summary
      changed_when: false

    - name: Say what can be restored
      ansible.builtin.debug:
        msg: "{{ postgresql_backup_restored.stdout_lines | default([]) + [postgresql_backup_summary.stdout] }}"
      run_once: true

  rescue:
    - name: Name the next step
      ansible.builtin.fail:
        msg: >-
          The database runs, but its backups fail.
          {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}
          When the repository works, run the playbook keel.cluster.postgresql.
