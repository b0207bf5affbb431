---
# The role postgresql runs these tasks before it starts Patroni. No host has a database, and none may
# create one, so the host with the copy becomes the primary.
- name: Make the copy the cluster's database
  any_errors_fatal: true
  when: not ansible_check_mode
  block:
    - name: Stop Patroni, which may be waiting for the lost primary
      ansible.builtin.systemd_service:
        name: patroni
        state: stopped

    # The download may have taken hours.
    - name: Check the hosts again
      ansible.builtin.import_tasks: require_empty.yml

    # If the cluster has a leader, patronictl asks a third question, and fails without an answer.
    - name: Delete the lost cluster's keys in etcd
      ansible.builtin.command:
        argv: "{{ _keel_pg_patronictl + ['remove', 'keel'] }}"
        stdin: "keel\nYes I am aware"
      register: _keel_backup_removed
      until: _keel_backup_removed.rc == 0
      retries: 12
      delay: 5
      changed_when: true
      run_once: true

    - name: Set the new passwords, and move the copy into place
      ansible.builtin.command:
        cmd: "{{ _keel_backup_program }} adopt"
        stdin: "{{ _keel_pg_passwords | to_json }}"
      register: _keel_backup_adopted
      changed_when: true
      failed_when: false
      no_log: true
      run_once: true

    - name: Require the database
      ansible.builtin.assert:
        that: _keel_backup_adopted.rc == 0
        fail_msg: "{{ _keel_backup_adopted.stderr }}"
        quiet: true
      run_once: true

    - name: Delete what is left of the copy
      ansible.builtin.systemd_service:
        name: postgresql-copy
        state: stopped
      run_once: true
