---
# tasks/version.yml sets _keel_pg_version.
_keel_pg_config: /etc/patroni/config.yml
_keel_pg_defaults_file: /etc/patroni/postgresql.defaults.conf
_keel_pg_port_config: /etc/haproxy/postgresql-port.cfg
_keel_pg_reservation: /etc/keel-postgresql.nft
_keel_pg_table: inet keel-postgresql
_keel_pg_data: /var/lib/postgresql/{{ _keel_pg_version }}/keel
_keel_pg_library: /usr/local/lib/keel-postgresql
# libpq has no variables for keepalives, but reads them from a service.
_keel_pg_deadlines: PGSERVICEFILE={{ _keel_pg_library }}/pg_service.conf PGSERVICE=keel
_keel_pg_packages: [patroni, python3-etcd, "postgresql-{{ _keel_pg_version }}", haproxy, pgbackrest, monitoring-plugins-basic]
_keel_pg_header: "# Written by the playbook keel.cluster.postgresql."
_keel_pg_patronictl: [patronictl, --config-file, "{{ _keel_pg_config }}"]

# The public variables. Other roles use the short names too, so the names with `keel_` take precedence.
_keel_pg_hosts: "{{ lookup('keel.cluster.variable', 'postgresql_hosts') }}"
_keel_pg_wait_minutes: "{{ lookup('keel.cluster.variable', 'postgresql_wait_minutes') }}"
_keel_pg_local_port: "{{ lookup('keel.cluster.variable', 'postgresql_local_port') }}"
_keel_pg_local_bridges: "{{ lookup('keel.cluster.variable', 'postgresql_local_bridges') }}"
_keel_pg_parameters: "{{ lookup('keel.cluster.variable', 'postgresql_parameters') }}"
_keel_pg_access_rules: "{{ lookup('keel.cluster.variable', 'postgresql_access_rules') }}"
_keel_pg_promote: "{{ lookup('keel.cluster.variable', 'postgresql_promote') }}"
_keel_pg_users: "{{ lookup('keel.cluster.variable', 'postgresql_users') }}"
_keel_pg_databases: "{{ lookup('keel.cluster.variable', 'postgresql_databases') }}"
_keel_pg_more_packages: "{{ lookup('keel.cluster.variable', 'postgresql_packages') }}"
_keel_pg_major_version: "{{ lookup('keel.cluster.variable', 'postgresql_major_version', may_be_foreign=true, default='') }}"
# Only a name with `keel_` is refused. playbooks/common/primary.yml warns of a wrong short name.
_keel_pg_own_primary: "{{ keel_postgresql_primary if query('varnames', '^keel_postgresql_primary$') else '' }}"

# The settings that Patroni keeps in etcd. "The database's settings" in docs/postgresql-design.md
# gives the reasons.
_keel_pg_loop_wait: 2
# An election takes up to two timeouts, and a split vote needs a second election. Patroni's lowest
# ttl is 20 s, which leaves room for 9 s.
_keel_pg_retry_timeout: "{{ [9, (4 * _keel_pg_election_ms / 1000) | round(0, 'ceil') | int] | max }}"
# A host that a run leaves out may need longer timeouts, or lack the default that replaces the strict mode.
_keel_pg_settings_for_all_hosts:
  synchronous_mode_strict: false
  loop_wait: "{{ _keel_pg_loop_wait }}"
  retry_timeout: "{{ _keel_pg_retry_timeout }}"
  ttl: "{{ _keel_pg_loop_wait + 2 * _keel_pg_retry_timeout }}"
_keel_pg_settings:
  synchronous_mode: quorum
  failsafe_mode: true
  check_timeline: true
  member_slots_ttl: 1d
  primary_stop_timeout: 45
  maximum_lag_on_failover: "{{ 1024**4 }}"
  postgresql:
    use_pg_rewind: true
    parameters:
      track_commit_timestamp: "on"
      wal_retrieve_retry_interval: 1s
_keel_pg_all_settings: "{{ _keel_pg_settings | combine(_keel_pg_settings_for_all_hosts) }}"
# What tasks/settings.yml has found in etcd.
_keel_pg_current: "{{ _keel_pg_shown.stdout | from_yaml or {} }}"

# What tasks/survey.yml has read.
_keel_pg_self: "{{ _keel_pg_status.json.self }}"
# A power cut after a run of an earlier release may have left an empty file.
_keel_pg_is_configured: "{{ _keel_pg_config_file.stat.size | default(0) > 0 }}"
_keel_pg_surveys: "{{ ansible_play_hosts | map('extract', hostvars) }}"
_keel_pg_names: "{{ _keel_pg_surveys | map(attribute='_keel_pg_status.json.self.name') | sort }}"
_keel_pg_left_out: "{{ _keel_pg_hosts | difference(ansible_play_hosts) | sort }}"
_keel_pg_all_names: "{{ (_keel_pg_names + _keel_pg_left_out) | sort }}"
_keel_pg_election_ms: "{{ _keel_pg_surveys | map(attribute='_keel_pg_own_election_ms') | max }}"
_keel_pg_configs: >-
  {{ _keel_pg_surveys | map(attribute='_keel_pg_old_config') | selectattr('content', 'defined') }}

# Who may use the local port.
_keel_pg_open_bridges: "{{ _keel_pg_local_bridges | keel.cluster.postgresql_open_bridges(_keel_pg_host.routes) }}"
_keel_pg_loopback: [{address: 127.0.0.1, network: 127.0.0.0/8}, {address: "::1", network: "::1"}]
_keel_pg_binds: "{{ _keel_pg_loopback + _keel_pg_open_bridges }}"

# Only the hosts of the first run get the section `bootstrap`. With that section, a new host would
# create an empty database and become its primary whenever etcd lacks Patroni's keys.
_keel_pg_may_create: >-
  {{ _keel_pg_configs | length == 0
     or ('content' in _keel_pg_old_config and 'bootstrap' in _keel_pg_old_config.content | b64decode | from_yaml) }}

# Two members of etcd: this host and the next by name, so that no member serves all hosts.
# A host without etcd has no list of etcd's members, and takes the next two hosts that run etcd.
_keel_pg_etcd_names: >-
  {{ (_keel_pg_status.json.etcd.members or _keel_pg_status.json.overview | rejectattr('etcd', 'eq', 'none'))
     | map(attribute='name') | sort }}
_keel_pg_etcd_hosts: >-
  {{ (_keel_pg_etcd_names | select('ge', _keel_pg_self.name) | list + _keel_pg_etcd_names)[:2] }}
