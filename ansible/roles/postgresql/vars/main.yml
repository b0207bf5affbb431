---
postgresql_version: 17
postgresql_config: /etc/patroni/config.yml
postgresql_defaults_file: /etc/patroni/postgresql.defaults.conf
postgresql_port_config: /etc/haproxy/postgresql-port.cfg
postgresql_data: /var/lib/postgresql/{{ postgresql_version }}/keel
postgresql_header: "# Written by the playbook keel.cluster.postgresql."
postgresql_patronictl: [patronictl, --config-file, "{{ postgresql_config }}"]

# The settings that Patroni keeps in etcd. docs/postgresql-settings.md gives the reason for each.
postgresql_loop_wait: 2
# An election takes up to two timeouts, and a split vote needs a second election. Patroni's lowest
# ttl is 20 s, which leaves room for 9 s.
postgresql_retry_timeout: "{{ [9, (4 * postgresql_election_ms / 1000) | round(0, 'ceil') | int] | max }}"
postgresql_timeouts:
  loop_wait: "{{ postgresql_loop_wait }}"
  retry_timeout: "{{ postgresql_retry_timeout }}"
  ttl: "{{ postgresql_loop_wait + 2 * postgresql_retry_timeout }}"
postgresql_settings:
  synchronous_mode: quorum
  synchronous_mode_strict: true
  failsafe_mode: true
  maximum_lag_on_failover: "{{ 1024**4 }}"
  postgresql:
    use_pg_rewind: true
    parameters:
      wal_retrieve_retry_interval: 1s
# What tasks/settings.yml has found in etcd.
postgresql_current: "{{ postgresql_shown.stdout | from_yaml or {} }}"

# What tasks/survey.yml has read.
postgresql_self: "{{ postgresql_status.json.self }}"
postgresql_surveys: "{{ ansible_play_hosts | map('extract', hostvars) }}"
postgresql_names: "{{ postgresql_surveys | map(attribute='postgresql_status.json.self.name') | sort }}"
postgresql_left_out: "{{ postgresql_hosts | difference(ansible_play_hosts) | sort }}"
postgresql_all_names: "{{ (postgresql_names + postgresql_left_out) | sort }}"
postgresql_election_ms: "{{ postgresql_surveys | map(attribute='postgresql_own_election_ms') | max }}"
postgresql_configs: >-
  {{ postgresql_surveys | map(attribute='postgresql_old_config') | selectattr('content', 'defined') }}

# Who may use the local port.
postgresql_open_bridges: "{{ postgresql_local_bridges | keel.cluster.postgresql_open_bridges(postgresql_host.routes) }}"
postgresql_local_networks: "{{ ['127.0.0.0/8', '::1'] + postgresql_open_bridges | map(attribute='network') }}"

# Only the hosts of the first run get the section `bootstrap`. With that section, a new host would
# create an empty database and become its primary whenever etcd lacks Patroni's keys.
postgresql_may_create: >-
  {{ postgresql_configs | length == 0
     or ('content' in postgresql_old_config and 'bootstrap' in postgresql_old_config.content | b64decode | from_yaml) }}

# Two members of etcd: this host and the next by name, so that no member serves all hosts.
# A host without etcd has no list of etcd's members, and takes the next two hosts that run etcd.
postgresql_etcd_names: >-
  {{ (postgresql_status.json.etcd.members or postgresql_status.json.overview | rejectattr('etcd', 'eq', 'none'))
     | map(attribute='name') | sort }}
postgresql_etcd_hosts: >-
  {{ (postgresql_etcd_names | select('ge', postgresql_self.name) | list + postgresql_etcd_names)[:2] }}
