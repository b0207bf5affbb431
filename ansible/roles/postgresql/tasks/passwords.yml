---
# The hosts are the only store of the passwords, so the playbook works from any laptop.
# Invariant: these tasks make passwords only if every host of the database has responded.
- name: Keep or create the passwords
  run_once: true # noqa: run-once[task]
  block:
    - name: Require a host with the passwords, or all hosts
      ansible.builtin.assert:
        that: _keel_pg_configs | length > 0 or _keel_pg_hosts is subset(ansible_play_hosts)
        fail_msg: >-
          No host of this run has the database's passwords, and
          {{ _keel_pg_hosts | difference(ansible_play_hosts) | sort | join(', ') }} may have them.
          Hint: run the playbook without --limit, when all hosts respond.
        quiet: true

    - name: Keep the passwords
      ansible.builtin.set_fact:
        _keel_pg_passwords: >-
          {{ _keel_pg_configs | map(attribute='content') | map('b64decode') | map('from_yaml')
             | keel.cluster.postgresql_kept_passwords }}
        _keel_pg_passwords_differ: >-
          {{ _keel_pg_configs | map(attribute='content') | map('b64decode') | map('from_yaml')
             | keel.cluster.postgresql_passwords_differ }}
      when: _keel_pg_configs | length > 0
      no_log: true

    - name: Say that the hosts have different passwords
      ansible.builtin.debug:
        msg: >-
          Warning: the hosts have different passwords. This run keeps those that most hosts have, which may be the old ones.
          Hint: if a run with keel_postgresql_new_passwords was interrupted, repeat that run afterwards.
      when:
        - _keel_pg_passwords_differ | default(false) | bool
        - not keel_postgresql_new_passwords | bool

    # A restore needs all hosts, and gives its database whatever passwords the hosts get.
    - name: Choose the first passwords
      ansible.builtin.import_tasks: create_passwords.yml
      when: _keel_pg_configs | length == 0 or (keel_postgresql_new_passwords | bool and _keel_pg_restoring | default(false))
