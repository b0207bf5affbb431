# Each cause fires exactly one of the packaged alerts. A healthy mesh fires none.
rule_files: [../../debian/monitoring/keel.rules.yml]
evaluation_interval: 30s
tests:
  - name: a healthy mesh at a round trip of 250 ms, with a reboot, for three hours
    interval: 30s
    input_series:
      # a member was reported as down for four minutes
      - series: keel_warning{instance="a", code="member-down", severity="critical"}
        values: 0x100 1x8 0x250
      - series: keel_warning{instance="a", code="etcd-waits", severity="warning"}
        values: 0x100 1x20 0x238
      - series: keel_tend_last_success_timestamp_seconds{instance="a"}
        values: -300+30x360
      - series: node_network_info{instance="a", device="keel0"}
        values: 1x360
      # this machine is no member
      - series: node_network_info{instance="laptop", device="eth0"}
        values: 1x360
      # the leader was rebooted, so there was no leader for a few seconds
      - series: etcd_server_has_leader{instance="a"}
        values: 1x100 0 1x258
      - series: etcd_server_leader_changes_seen_total{instance="a"}
        values: 1x100 2x259
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}
        values: 0+50x360
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.128"}
        values: 0+99x360
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.256"}
        values: 0+100x360
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}
        values: 0+100x360
      - series: etcd_mvcc_db_total_size_in_bytes{instance="a"}
        values: 100000000x360
      - series: etcd_server_quota_backend_bytes{instance="a"}
        values: 268435456x360
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[3h])', eval_time: 3h, exp_samples: []}

  - name: a member is down
    interval: 30s
    input_series:
      - series: keel_warning{instance="a", code="member-down", severity="critical"}
        values: 1x30
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: >-
              ALERTS{alertname="KeelCritical", alertstate="firing", instance="a",
              code="member-down", severity="critical"}
            value: 1

  - name: a warning lasts 30 minutes
    interval: 30s
    input_series:
      - series: keel_warning{instance="a", code="etcd-waits", severity="warning"}
        values: 1x70
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 31m
        exp_samples:
          - labels: >-
              ALERTS{alertname="KeelWarning", alertstate="firing", instance="a",
              code="etcd-waits", severity="warning"}
            value: 1

  - name: the etcd timer has stopped
    interval: 30s
    input_series:
      - series: keel_tend_last_success_timestamp_seconds{instance="a"}
        values: 60x80
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 32m
        exp_samples:
          - labels: >-
              ALERTS{alertname="KeelSilent", alertstate="firing", instance="a",
              severity="critical"}
            value: 1

  - name: the exporter of one member reads another directory
    interval: 30s
    input_series:
      - series: keel_tend_last_success_timestamp_seconds{instance="a"}
        values: 0+30x130
      - series: node_network_info{instance="a", device="keel0"}
        values: 1x130
      - series: node_network_info{instance="b", device="keel0"}
        values: 1x130
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - labels: >-
              ALERTS{alertname="KeelMetricsAbsent", alertstate="firing", instance="b",
              severity="warning"}
            value: 1

  - name: no exporter has keel's metrics, or sees keel's interface
    interval: 30s
    input_series:
      - series: node_network_info{instance="a", device="eth0"}
        values: 1x130
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - labels: ALERTS{alertname="KeelMetricsAbsent", alertstate="firing", severity="warning"}
            value: 1

  - name: two of three voters are gone
    interval: 30s
    input_series:
      - series: etcd_server_has_leader{instance="a"}
        values: 1x4 0x6
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: >-
              ALERTS{alertname="KeelEtcdNoLeader", alertstate="firing", instance="a",
              severity="critical"}
            value: 1

  - name: the leader's link fails every ten minutes
    interval: 30s
    input_series:
      - series: keel_tend_last_success_timestamp_seconds{instance="a"}
        values: 0+30x130
      - series: etcd_server_leader_changes_seen_total{instance="a"}
        values: 1x19 2x19 3x19 4x19 5x19 6x19 7x19
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 61m
        exp_samples:
          - labels: >-
              ALERTS{alertname="KeelEtcdLeaderChanges", alertstate="firing", instance="a",
              severity="warning"}
            value: 1

  - name: the disk needs a second for some writes
    interval: 30s
    input_series:
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.512"}
        values: 0+95x60
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1.024"}
        values: 0+100x60
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}
        values: 0+100x60
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: >-
              ALERTS{alertname="KeelEtcdSlowDisk", alertstate="firing", instance="a",
              severity="warning"}
            value: 1

  - name: 225 of 256 MiB are used
    interval: 30s
    input_series:
      - series: etcd_mvcc_db_total_size_in_bytes{instance="a"}
        values: 235929600x40
      - series: etcd_server_quota_backend_bytes{instance="a"}
        values: 268435456x40
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: >-
              ALERTS{alertname="KeelEtcdFills", alertstate="firing", instance="a",
              severity="warning"}
            value: 1
