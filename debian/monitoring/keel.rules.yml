# Prometheus alerts for a keel mesh. docs/monitoring.md explains how to install them.
# The thresholds suit links with a round-trip time of 250 ms. etcd's own rules would fire all the
# time on such links.
groups:
  - name: keel
    rules:
      - alert: KeelCritical
        expr: keel_warning{severity="critical"} == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.code }}"
          description: >-
            Run `keel mesh status` on {{ $labels.instance }} to see the problem and how to fix it.
            See also {{ $labels.code }} in /usr/share/doc/keel/docs/trouble.md.
      - alert: KeelWarning
        expr: keel_warning{severity="warning"} == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.code }}"
          description: >-
            Run `keel mesh status` on {{ $labels.instance }} to see the problem and how to fix it.
            See also {{ $labels.code }} in /usr/share/doc/keel/docs/trouble.md.
      - alert: KeelSilent
        expr: time() - keel_tend_last_success_timestamp_seconds > 1800
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: keel's etcd timer has not run for 30 minutes"
          description: >-
            keel renews no certificates and sends no alerts on this node. Run `keel spec apply` on
            {{ $labels.instance }} to start the timers, and then `keel mesh etcd tend`.
      # A member has an interface whose name begins with keel. An exporter in a container may not
      # see that interface.
      - alert: KeelMetricsAbsent
        expr: >-
          group by (instance) (node_network_info{device=~"keel.*"})
          unless on (instance) keel_tend_last_success_timestamp_seconds
          or absent(keel_tend_last_success_timestamp_seconds)
          unless on () node_network_info{device=~"keel.*"}
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: '{{ or $labels.instance "all members" }}: keel''s metrics are missing'
          description: >-
            keel's warnings raise no alert in Prometheus. Set monitor.metrics_directory in
            /etc/keel/spec.yaml to the directory that the node exporter's option
            --collector.textfile.directory names, and run `keel spec apply`.
  - name: keel-etcd
    rules:
      - alert: KeelEtcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: etcd has no leader and accepts no writes"
          description: "Run `keel mesh status` to see which voters are down."
      - alert: KeelEtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[1h]) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: etcd's leader changed more than 4 times in an hour"
          description: >-
            Each election stops writes for several seconds. Run
            `journalctl -u etcd -g 'lost leader|elected'` to see the times, and `keel mesh status`
            to check the links between the members.
      - alert: KeelEtcdSlowDisk
        expr: >-
          histogram_quantile(0.99,
          sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[10m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: 1% of etcd's disk writes take over {{ $value | humanizeDuration }}"
          description: >-
            A slow disk delays writes to etcd. Run `cat /proc/pressure/io` on {{ $labels.instance }}
            to see whether the disk is overloaded, and `iotop` to see which programs use it.
      - alert: KeelEtcdFills
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: etcd's database is {{ $value | humanizePercentage }} full"
          description: >-
            etcd accepts no new data when its database is full. Delete keys that are not needed, then
            run `keel mesh etcd defrag`. See etcd-fills in /usr/share/doc/keel/docs/trouble.md.
