---
# Invariant: the primary stops only after every standby that streams from it, so nobody is promoted.
# These tasks need neither etcd nor a Patroni that responds, because they precede a reset of etcd.
- name: Look for the database
  ansible.builtin.import_tasks: find_database.yml

- name: Leave out a host without the database
  ansible.builtin.meta: end_host
  when: postgresql_found.rc != 0

- name: Read this host's name in Patroni
  ansible.builtin.command:
    argv: [sed, -n, 's/^name: "\(.*\)"$/\1/p', "{{ postgresql_config }}"]
  register: postgresql_own_name
  check_mode: false
  changed_when: false

- name: Ask whether this host is a standby
  ansible.builtin.stat:
    path: "{{ postgresql_data }}/standby.signal"
  register: postgresql_signal

# The query fails on a server that is already stopped.
- name: Ask which hosts stream
  ansible.builtin.command:
    cmd: timeout 20 runuser -u postgres -- psql -XwAt
    stdin: >-
      select application_name from pg_stat_replication where usename = 'replicator' and state <> 'backup'
      union select 'the primary' from pg_stat_wal_receiver where status = 'streaming'
  register: postgresql_partners
  check_mode: false
  changed_when: false
  failed_when: false

- name: Stop the database
  any_errors_fatal: true
  vars:
    postgresql_seen: >-
      {{ postgresql_surveys | map(attribute='postgresql_partners.stdout_lines') | flatten | unique }}
    # Only the primary reports the names of standbys.
    postgresql_in_run: >-
      {{ postgresql_surveys | map(attribute='postgresql_own_name.stdout')
         + (['the primary'] if postgresql_seen != ['the primary'] else []) }}
    postgresql_stop_command: >-
      stop-database /usr/lib/postgresql/{{ postgresql_version }}/bin/pg_ctl {{ postgresql_data }}
      {{ postgresql_wait_minutes | int * 60 }}
  block:
    - name: Require every host that still runs
      ansible.builtin.fail:
        msg: >-
          The database also runs on {{ postgresql_seen | difference(postgresql_in_run) | sort | join(', ') }},
          which this run does not reach. Hint: run the playbook without --limit, when SSH reaches every living host.
          If a host has just died, wait for a minute.
      when: postgresql_seen is not subset(postgresql_in_run)
      run_once: true # noqa: run-once[task]

    - name: Stop the standbys
      ansible.builtin.script: "{{ postgresql_stop_command }}"
      when: postgresql_signal.stat.exists
      register: postgresql_stop
      changed_when: "'stopped' in postgresql_stop.stdout | default('')"

    - name: Stop the primary
      ansible.builtin.script: "{{ postgresql_stop_command }}"
      when: not postgresql_signal.stat.exists
      register: postgresql_stop
      changed_when: "'stopped' in postgresql_stop.stdout | default('')"

- name: Name the next step
  ansible.builtin.debug:
    msg: >-
      The database is stopped on {{ ansible_play_hosts | join(', ') }}.
      To start it, boot the hosts, or run the playbook keel.cluster.postgresql.
  when: not ansible_check_mode
  run_once: true # noqa: run-once[task]
