---
# The role postgresql runs these tasks before it configures Patroni, so a refusal creates no database.
- name: Prepare the backups
  any_errors_fatal: true
  block:
    - name: Look at the host
      ansible.builtin.import_tasks: survey.yml

    - name: Keep a forgotten variable from ending the backups
      ansible.builtin.assert:
        that: _keel_backup_repository not in ['', none] or not _keel_backup_configured
        fail_msg: >-
          This host makes backups, but the inventory names no repository.
          Hint: set postgresql_backup_repository again. To end the backups, set it to none.
        quiet: true

    - name: Require a repository on all hosts or on none
      ansible.builtin.assert:
        that: _keel_backup_wanted or _keel_backup_repositories | length == 0
        fail_msg: >-
          Only other hosts have a repository, so the backups would end when this host becomes the primary.
          Hint: set postgresql_backup_repository for the whole group.
        quiet: true

    - name: Configure the repository
      ansible.builtin.include_tasks: configure.yml
      when: _keel_backup_wanted or _keel_backup_configured

    - name: Restore the database for the new cluster
      ansible.builtin.include_tasks: copy.yml
      when: _keel_backup_restoring
