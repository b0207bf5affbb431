---
- name: Install the role's programs
  ansible.builtin.import_tasks: programs.yml

- name: Order Patroni after the mesh, and keep the package from creating a cluster of its own
  ansible.builtin.import_tasks: write_files.yml
  vars:
    _keel_pg_subject: the drop-ins
    _keel_pg_paths:
      - /etc/systemd/system/patroni.service.d/keel.conf
      - /etc/postgresql-common/createcluster.d/keel.conf
    _keel_pg_texts:
      - "{{ lookup('template', 'keel.conf.j2') }}"
      - "{{ _keel_pg_header }}\ncreate_main_cluster = false\n"

- name: End the check of a new host, because the other tasks need packages
  ansible.builtin.meta: end_role
  when: ansible_check_mode and not _keel_pg_is_configured

- name: Install the packages
  keel.cluster.packages:
    names: "{{ _keel_pg_packages + _keel_pg_more_packages }}"

# dpkg syncs the packages' own files, but not those that their scripts create.
- name: Sync the installation to the disk
  ansible.builtin.import_tasks: sync.yml

- name: Let PostgreSQL check the inventory's settings
  keel.cluster.postgresql_program:
    command: [check-parameters, "/usr/lib/postgresql/{{ _keel_pg_version }}/bin"]
    stdin: "{{ _keel_pg_parameters | keel.cluster.postgresql_parameter_texts | to_json }}"
    read_only: true
  when: _keel_pg_parameters | length > 0
  register: _keel_pg_checked
  failed_when: false

- name: Require valid settings
  ansible.builtin.fail:
    msg: "{{ _keel_pg_checked.stderr_lines | join(' ') }} Hint: correct postgresql_parameters in the inventory."
  when: _keel_pg_checked.rc | default(0) != 0
  any_errors_fatal: true

- name: Check the access rules
  when: _keel_pg_access_rules | length > 0
  run_once: true # noqa: run-once[task]
  block:
    - name: Let PostgreSQL read the access rules
      keel.cluster.postgresql_program:
        command:
          - check-access-rules
          - /usr/lib/postgresql/{{ _keel_pg_version }}/bin
          - "{{ (_keel_pg_parameters | keel.cluster.postgresql_parameter_texts).ssl | default('off') }}"
        stdin: "{{ _keel_pg_access_rules | join('\n') }}"
        read_only: true
      register: _keel_pg_objections

    - name: Require valid access rules
      ansible.builtin.fail:
        msg: "{{ _keel_pg_objections.stdout_lines | join(' ') }} Hint: correct postgresql_access_rules in the inventory."
      when: _keel_pg_objections.stdout != ''

# firewalld needs no rule, because the mesh's interface is in its zone `trusted`.
- name: Open the ports inside the mesh
  ansible.builtin.command:
    cmd: ufw allow in on {{ _keel_pg_interface }} proto tcp to any port 5432,8008
  environment: {LC_ALL: C}
  when: _keel_pg_host.has_ufw
  register: _keel_pg_rule
  changed_when: "'Rule added' in _keel_pg_rule.stdout"

# The ports must know a new host before it can become the primary.
- name: Offer the local port
  ansible.builtin.import_tasks: port.yml
  vars:
    # The server listens only on IPv6, but a client of NAME.keel also tries the IPv4 address.
    _keel_pg_server_addresses: "{{ [_keel_pg_self.address, _keel_pg_self.ipv4_address | default(none)] | select }}"

- name: Give Patroni its credentials for etcd
  ansible.builtin.include_role:
    name: keel.cluster.credentials
  vars:
    keel_credentials_name: patroni
    keel_credentials_owner: postgres
    keel_credentials_run: systemctl try-reload-or-restart patroni

- name: Keep the services of the user postgres usable
  keel.cluster.postgresql_program:
    command: "{{ ['link-services'] + (['--dry-run'] if ansible_check_mode else []) }}"
  register: _keel_pg_services
  check_mode: false
  changed_when: _keel_pg_services.stdout == 'linked'

- name: Name the services that the server cannot use
  ansible.builtin.debug:
    msg: "{{ _keel_pg_services.stdout }}"
  when: _keel_pg_services.stdout.startswith('Warning')

- name: Write the host's defaults for PostgreSQL
  ansible.builtin.import_tasks: write_files.yml
  vars:
    _keel_pg_subject: the host's defaults for PostgreSQL
    _keel_pg_paths: ["{{ _keel_pg_defaults_file }}"]
    _keel_pg_texts: ["{{ lookup('template', 'defaults.conf.j2') }}"]

- name: Prepare the backups
  ansible.builtin.include_role:
    name: keel.cluster.postgresql_backup
    tasks_from: prepare

- name: Replace the passwords
  ansible.builtin.include_tasks: new_passwords.yml
  when: keel_postgresql_new_passwords | bool and _keel_pg_configs | length > 0 and not _keel_pg_restoring | default(false)

- name: Write Patroni's configuration
  ansible.builtin.import_tasks: write_files.yml
  vars:
    _keel_pg_subject: Patroni's configuration
    _keel_pg_paths: ["{{ _keel_pg_config }}"]
    _keel_pg_texts: ["{{ lookup('template', 'config.yml.j2') }}"]
  no_log: true

# While the file and the database have different passwords, no failover is possible.
- name: Give a running primary the passwords
  ansible.builtin.import_tasks: set_passwords.yml
  vars: {_keel_pg_seconds: 0}

- name: Let the user postgres connect to the other hosts
  keel.cluster.postgresql_program:
    command: [write-pgpass]
    stdin: |-
      {% for name in _keel_pg_status.json.overview | map(attribute='name') | sort %}
      {{ name }}.keel:5432:*:postgres:{{ _keel_pg_passwords.superuser }}
      {% endfor %}
      localhost:{{ _keel_pg_local_port }}:*:postgres:{{ _keel_pg_passwords.superuser }}
      127.0.0.1:{{ _keel_pg_local_port }}:*:postgres:{{ _keel_pg_passwords.superuser }}
  register: _keel_pg_pgpass
  changed_when: _keel_pg_pgpass.stdout == 'changed'
  no_log: true

- name: Put the restored database into place
  ansible.builtin.include_role:
    name: keel.cluster.postgresql_backup
    tasks_from: fill
  when: _keel_pg_restoring | default(false)

- name: Start Patroni
  ansible.builtin.systemd_service:
    name: patroni
    state: started
    enabled: true
    daemon_reload: true
  register: _keel_pg_service

- name: Start the timer for repairs
  ansible.builtin.systemd_service:
    name: postgresql-repair.timer
    state: started
    enabled: true
  when: not _keel_pg_lacks_timer

- name: Sync the enabled units to the disk
  ansible.builtin.import_tasks: sync.yml

# Version 0.4.0 had pg_hba in Patroni's file. etcd must have the rules before the reload drops those.
- name: Update Patroni's settings
  ansible.builtin.import_tasks: settings.yml
  run_once: true # noqa: run-once[task]

- name: Give Patroni time to read the rules
  ansible.builtin.wait_for:
    timeout: "{{ 2 * _keel_pg_loop_wait }}"
  when: _keel_pg_written is changed and 'keel' not in _keel_pg_current

# A restart would stop the primary. Patroni dies of a reload that arrives during its start.
# The fix needs Type=notify, which Debian's unit for 4.0.7 lacks:
# https://github.com/patroni/patroni/issues/3300
- name: Reload Patroni
  ansible.builtin.script:
    cmd: >-
      load-files patroni {{ 'reload' if _keel_pg_service.status.ActiveState == 'active' else 'start' }}
      {{ _keel_pg_config }} {{ _keel_pg_defaults_file }}
  register: _keel_pg_reload
  changed_when: "'changed' in _keel_pg_reload.stdout"
