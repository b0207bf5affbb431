---
# One command for all files is much faster than a comparison by `copy` for each file.
- name: Read the checksums of the program and its units
  ansible.builtin.command:
    argv: "{{ ['sha1sum'] + _keel_backup_paths }}"
  register: _keel_backup_checksums
  check_mode: false
  changed_when: false
  failed_when: false # A new host has none of the files.

- name: Install the program and its units
  vars:
    _keel_backup_source: "{{ 'pgbackup/' if item.endswith('.py') else '' }}{{ item | basename }}"
    _keel_backup_checksum: "{{ lookup('file', _keel_backup_source, rstrip=false) | hash('sha1') }}"
  ansible.builtin.copy:
    src: "{{ _keel_backup_source }}"
    dest: "{{ item | dirname }}/"
    mode: "{{ '0644' if '.' in item | basename else '0755' }}"
    directory_mode: "0755"
  loop: "{{ _keel_backup_paths }}"
  when: _keel_backup_checksum not in _keel_backup_checksums.stdout
  register: _keel_backup_files

# No host changes its repository until all hosts have reached the new one.
- name: Try and write the configuration
  when: not (ansible_check_mode and _keel_backup_files is changed)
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
        daemon_reload: "{{ _keel_backup_files is changed }}"
      loop: "{{ _keel_backup_timers }}"

# These settings are in each host's own file, because the command exists only where this role has run.
- name: Note the settings for PostgreSQL
  ansible.builtin.set_fact:
    _keel_backup_parameters:
      archive_mode: "on"
      archive_command: "{{ _keel_backup_library }}/pgbackrest-push %p {{ postgresql_backup_queue_mb }}"
      archive_timeout: 30
    _keel_backup_recovery:
      restore_command: "{{ _keel_backup_library }}/pgbackrest-fetch %f %p"
  when: _keel_backup_wanted
