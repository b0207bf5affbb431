---
- name: Refuse to overwrite a database
  any_errors_fatal: true
  block:
    - name: Look at the host
      ansible.builtin.import_tasks: survey.yml

    - name: Require a repository
      ansible.builtin.assert:
        that: _keel_backup_wanted
        fail_msg: "The inventory names no repository. Hint: set postgresql_backup_repository."
        quiet: true

    - name: Require that no host has a database
      ansible.builtin.assert:
        that: _keel_backup_hosts_with_data | length == 0
        fail_msg: >-
          A restore never overwrites a database, and /var/lib/postgresql/VERSION/keel has one on
          {{ _keel_backup_hosts_with_data | join(', ') }}. Hint: to restore beside it, leave out
          postgresql_restore_into. If an interrupted restore has put it there, the playbook
          keel.cluster.postgresql completes that restore.
        quiet: true
      run_once: true

    - name: Require all hosts
      ansible.builtin.assert:
        that: groups.postgresql | default(groups.keel) is subset(ansible_play_hosts)
        fail_msg: >-
          A host outside this run may have the database.
          Hint: run the playbook without --limit, when all hosts respond.
        quiet: true
      run_once: true
