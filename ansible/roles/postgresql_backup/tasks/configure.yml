---
- name: Read the scripts and the units
  vars:
    _keel_backup_sources: "{{ _keel_backup_paths | map('basename') }}"
  ansible.builtin.set_fact:
    _keel_backup_texts: "{{ query('file', *_keel_backup_sources, rstrip=false) }}"

- name: Install the scripts and the units
  ansible.builtin.include_role:
    name: keel.cluster.postgresql
    tasks_from: write_files
  vars:
    _keel_pg_subject: the scripts and the units for backups
    _keel_pg_paths: "{{ _keel_backup_paths }}"
    _keel_pg_texts: "{{ _keel_backup_texts }}"

# No host changes its repository until all hosts have reached the new one.
- name: Try and write the configuration
  when: not (ansible_check_mode and _keel_pg_files is changed)
  block:
    - name: Try the repository
      ansible.builtin.command:
        cmd: "{{ _keel_backup_program }} configure --dry-run"
        stdin: "{{ _keel_backup_request | to_json }}"
      register: _keel_backup_tried
      check_mode: false
      changed_when: ansible_check_mode and _keel_backup_tried.stdout == 'changed'
      failed_when: false
      no_log: true

    - name: Require a usable repository
      ansible.builtin.assert:
        that: _keel_backup_tried.rc == 0
        fail_msg: "{{ _keel_backup_tried.stderr }}"
        quiet: true

    - name: Write pgBackRest's configuration and the checks
      ansible.builtin.command:
        cmd: "{{ _keel_backup_program }} configure"
        stdin: "{{ _keel_backup_request | to_json }}"
      when: _keel_backup_tried.stdout == 'changed'
      changed_when: true
      no_log: true

    - name: Start or stop the timers
      ansible.builtin.systemd_service:
        name: "{{ item }}"
        state: "{{ 'started' if _keel_backup_wanted else 'stopped' }}"
        enabled: "{{ _keel_backup_wanted }}"
        daemon_reload: "{{ _keel_pg_files is changed }}"
      loop: "{{ _keel_backup_timers }}"

# These settings are in each host's own file, because the command exists only where this role has run.
- name: Note the settings for PostgreSQL
  ansible.builtin.set_fact:
    _keel_backup_parameters:
      archive_mode: "on"
      archive_command: "{{ _keel_backup_library }}/pgbackrest-push %p {{ _keel_backup_queue_mb }}"
      archive_timeout: "{{ _keel_backup_archive_seconds | int }}"
    _keel_backup_restore_command: "{{ _keel_backup_library }}/pgbackrest-fetch %f %p"
  when: _keel_backup_wanted
