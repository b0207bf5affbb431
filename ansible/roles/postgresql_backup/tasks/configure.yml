---
- name: Install the program and its units
  ansible.builtin.copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}/"
    mode: "{{ item.mode }}"
    directory_mode: "0755"
  loop:
    - {src: pgbackrest-push, dest: "{{ postgresql_backup_library }}", mode: "0755"}
    - {src: keel-postgresql-backup, dest: /usr/local/sbin, mode: "0755"}
    - {src: units/, dest: /etc/systemd/system, mode: "0644"}
  loop_control:
    label: "{{ item.src }}"
  register: postgresql_backup_files

- name: Install the program's modules
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ postgresql_backup_library }}/pgbackup/"
    mode: "0644"
    directory_mode: "0755"
  loop: "{{ query('ansible.builtin.fileglob', role_path ~ '/files/pgbackup/*.py') }}"
  loop_control:
    label: "{{ item | basename }}"
  register: postgresql_backup_modules

# No host changes its repository until all hosts have reached the new one.
- name: Try and write the configuration
  when: not (ansible_check_mode and postgresql_backup_modules is changed)
  block:
    - name: Try the repository
      ansible.builtin.command:
        cmd: "{{ postgresql_backup_program }} configure --dry-run"
        stdin: "{{ postgresql_backup_request | to_json }}"
      register: postgresql_backup_tried
      check_mode: false
      changed_when: ansible_check_mode and postgresql_backup_tried.stdout == 'changed'
      failed_when: false
      no_log: true

    - name: Require a usable repository
      ansible.builtin.assert:
        that: postgresql_backup_tried.rc == 0
        fail_msg: "{{ postgresql_backup_tried.stderr }}"
        quiet: true

    - name: Write pgBackRest's configuration and the checks
      ansible.builtin.command:
        cmd: "{{ postgresql_backup_program }} configure"
        stdin: "{{ postgresql_backup_request | to_json }}"
      when: postgresql_backup_tried.stdout == 'changed'
      changed_when: true
      no_log: true

    - name: Start or stop the timers
      ansible.builtin.systemd_service:
        name: "{{ item }}"
        state: "{{ 'started' if postgresql_backup_wanted else 'stopped' }}"
        enabled: "{{ postgresql_backup_wanted }}"
        daemon_reload: "{{ postgresql_backup_files is changed }}"
      loop: "{{ postgresql_backup_timers }}"

# These settings are in each host's own file, because the command exists only where this role has run.
- name: Note the settings for PostgreSQL
  ansible.builtin.set_fact:
    postgresql_backup_parameters:
      archive_mode: "on"
      archive_command: "{{ postgresql_backup_library }}/pgbackrest-push %p {{ postgresql_backup_queue_mb }}"
      archive_timeout: 30
  when: postgresql_backup_wanted
