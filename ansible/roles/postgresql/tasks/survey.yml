---
# These tasks change nothing, and a refusal on one host stops all hosts.
- name: Describe the host
  ansible.builtin.import_tasks: host.yml

- name: Read the spec
  ansible.builtin.slurp:
    src: /etc/keel/spec.yaml
  register: _keel_pg_spec
  no_log: true # The URL for alerts may contain a token.

- name: Note the host's settings
  vars:
    _keel_pg_parsed: "{{ _keel_pg_spec.content | b64decode | from_yaml }}"
  ansible.builtin.set_fact:
    _keel_pg_own_election_ms: "{{ _keel_pg_parsed.etcd.election_ms | default(5000) | int }}"
    _keel_pg_interface: "{{ _keel_pg_parsed.network.wireguard.interface | default('keel0') }}"
    _keel_pg_own_port: "{{ _keel_pg_local_port | int }}"
    _keel_pg_shared_variables:
      - "{{ _keel_pg_parameters }}"
      - "{{ _keel_pg_access_rules }}"
      - "{{ _keel_pg_more_packages }}"
      - "{{ _keel_pg_own_primary }}"
      - "{{ _keel_pg_databases }}"
      - "{{ _keel_pg_users | map(attribute='name') }}"

- name: Look for a cluster of Debian's PostgreSQL on port 5432
  ansible.builtin.command:
    argv: [grep, -rlsE, --include=postgresql.conf, '^\s*port\s*=\s*5432\b', /etc/postgresql]
  register: _keel_pg_other_clusters
  check_mode: false
  changed_when: false
  failed_when: false # grep fails if nothing matches, or if the directory does not exist.

- name: Look for Patroni's configuration
  ansible.builtin.stat:
    path: "{{ _keel_pg_config }}"
    get_checksum: false
  register: _keel_pg_config_file

- name: Read Patroni's configuration
  ansible.builtin.slurp:
    src: "{{ _keel_pg_config }}"
  when: _keel_pg_is_configured
  register: _keel_pg_old_config
  no_log: true

- name: Refuse a host that cannot run the database
  any_errors_fatal: true
  block:
    - name: Require three hosts
      ansible.builtin.assert:
        that: _keel_pg_hosts | length >= 3
        fail_msg: >-
          The database needs three hosts, because each commit waits for a standby.
          Hint: add hosts to the inventory's group {{ 'postgresql' if 'postgresql' in groups else 'keel' }}.
        quiet: true

    - name: Require the same variables on all hosts
      ansible.builtin.assert:
        that: _keel_pg_shared_variables == hostvars[ansible_play_hosts[0]]._keel_pg_shared_variables
        fail_msg: >-
          postgresql_parameters, postgresql_access_rules, postgresql_packages, keel_postgresql_primary,
          postgresql_databases or postgresql_users differs from {{ ansible_play_hosts[0] }}.
          Hint: set these variables for the group, because all hosts have the same database.
        quiet: true

    - name: Require etcd
      ansible.builtin.assert:
        that: >-
          _keel_pg_status.json.etcd.leader | default(none) is truthy
          or _keel_pg_status.json.verdict.etcd | default('') == 'has-leader'
        fail_msg: >-
          This host finds no leader of etcd.
          Hint: run `keel mesh status` on this host, and follow its hints.
        quiet: true

    - name: Require that no other cluster has the port
      ansible.builtin.assert:
        that: _keel_pg_other_clusters.stdout == ''
        fail_msg: >-
          Another PostgreSQL cluster has port 5432.
          Hint: set another port in {{ _keel_pg_other_clusters.stdout_lines | join(', ') }},
          and restart that cluster.
        quiet: true

    - name: Require that no other Patroni is configured
      ansible.builtin.assert:
        that: _keel_pg_old_config is skipped or (_keel_pg_old_config.content | b64decode).startswith(_keel_pg_header)
        fail_msg: >-
          This playbook has not written {{ _keel_pg_config }}, and does not take over another database.
          Hint: if that database is not needed, run `systemctl stop patroni`, and move the file away.
        quiet: true
