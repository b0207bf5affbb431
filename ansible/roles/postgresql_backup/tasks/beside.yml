---
# A restore of older commits works without this step, and reports the last commit that it has.
- name: Archive the newest commits
  ansible.builtin.command:
    cmd: "{{ _keel_backup_program }} flush"
  changed_when: false
  failed_when: false

- name: Look at the host
  ansible.builtin.import_tasks: survey.yml

- name: Require a host that makes backups
  ansible.builtin.assert:
    that: _keel_backup_configured
    fail_msg: >-
      This host has no repository for backups. Hint: choose another host with --limit. If all hosts are
      new, add `-e postgresql_restore_into=cluster`.
    quiet: true
  run_once: true

- name: Restore the copy
  any_errors_fatal: true
  block:
    - name: Restore the copy
      ansible.builtin.import_tasks: copy.yml

- name: Say how to connect
  ansible.builtin.debug:
    msg:
      - "{{ _keel_backup_restored.stdout }}"
      - "The copy runs on {{ inventory_hostname }}. The cluster is unchanged. As root on that host:"
      - "to connect, run `runuser -u postgres -- psql -h {{ _keel_backup_copy }}`"
      - "to delete the copy, run `systemctl stop postgresql-copy`"
  when: _keel_backup_restored is not skipped
