---
# Invariant: the primary stops only after every standby that streams from it, so nobody is promoted.
# These tasks need neither etcd nor a Patroni that responds, because they precede a reset of etcd.
- name: Look for the database
  ansible.builtin.import_tasks: find_database.yml

- name: Leave out a host without the database
  ansible.builtin.meta: end_host
  when: _keel_pg_found.rc != 0

- name: Read this host's name in Patroni
  ansible.builtin.command:
    argv: [sed, -n, 's/^name: "\(.*\)"$/\1/p', "{{ _keel_pg_config }}"]
  register: _keel_pg_own_name
  check_mode: false
  changed_when: false

- name: Read the major version
  ansible.builtin.command:
    argv: [grep, -oP, 'data_dir: /var/lib/postgresql/\K\d+', "{{ _keel_pg_config }}"]
  register: _keel_pg_own_version
  check_mode: false
  changed_when: false

- name: Note the major version
  ansible.builtin.set_fact:
    _keel_pg_version: "{{ _keel_pg_own_version.stdout }}"

- name: Ask whether this host is a standby
  ansible.builtin.stat:
    path: "{{ _keel_pg_data }}/standby.signal"
  register: _keel_pg_signal

# The query fails on a server that is already stopped.
- name: Ask which hosts stream
  ansible.builtin.command:
    cmd: timeout 20 runuser -u postgres -- psql -XwAt
    stdin: >-
      select application_name from pg_stat_replication where usename = 'replicator' and state <> 'backup'
      union select 'the primary' from pg_stat_wal_receiver where status = 'streaming'
  register: _keel_pg_partners
  check_mode: false
  changed_when: false
  failed_when: false

- name: Stop the database
  any_errors_fatal: true
  vars:
    _keel_pg_seen: >-
      {{ _keel_pg_surveys | map(attribute='_keel_pg_partners.stdout_lines') | flatten | unique }}
    # Only the primary reports the names of standbys.
    _keel_pg_in_run: >-
      {{ _keel_pg_surveys | map(attribute='_keel_pg_own_name.stdout')
         + (['the primary'] if _keel_pg_seen != ['the primary'] else []) }}
    _keel_pg_stop_command: >-
      stop-database /usr/lib/postgresql/{{ _keel_pg_version }}/bin/pg_ctl {{ _keel_pg_data }}
      {{ _keel_pg_wait_minutes | int * 60 }}
  block:
    - name: Require every host that still runs
      ansible.builtin.fail:
        msg: >-
          The database also runs on {{ _keel_pg_seen | difference(_keel_pg_in_run) | sort | join(', ') }},
          which this run does not reach. Hint: run the playbook without --limit, when SSH reaches every living host.
          If a host has just died, wait for a minute.
      when: _keel_pg_seen is not subset(_keel_pg_in_run)
      run_once: true # noqa: run-once[task]

    - name: Stop the standbys
      ansible.builtin.script: "{{ _keel_pg_stop_command }}"
      when: _keel_pg_signal.stat.exists
      register: _keel_pg_stop
      changed_when: "'stopped' in _keel_pg_stop.stdout | default('')"

    - name: Stop the primary
      ansible.builtin.script: "{{ _keel_pg_stop_command }}"
      when: not _keel_pg_signal.stat.exists
      register: _keel_pg_stop
      changed_when: "'stopped' in _keel_pg_stop.stdout | default('')"

- name: Name the next step
  ansible.builtin.debug:
    msg: >-
      The database is stopped on {{ ansible_play_hosts | join(', ') }}.
      To start it, boot the hosts, or run the playbook keel.cluster.postgresql.
  when: not ansible_check_mode
  run_once: true # noqa: run-once[task]
