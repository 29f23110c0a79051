# Alert rules for an ensemble that Prometheus reads as the job `zookeeper`. Remove the first rule for
# a server that runs alone. `runbook` is a path in the sources and in share/doc/zk-server.

groups:
  - name: zookeeper
    rules:
      - alert: ZooKeeperHasNoLeader
        expr: absent(leader_uptime{job="zookeeper"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The ensemble has no leader. Clients cannot write.
          runbook: docs/operators/alerts.md#zookeeperhasnoleader

      - alert: ZooKeeperServerDown
        expr: up{job="zookeeper"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} does not answer.
          runbook: docs/operators/alerts.md#zookeeperserverdown

      - alert: ZooKeeperServerNotServing
        expr: up{job="zookeeper"} == 1 unless on (instance) znode_count{job="zookeeper"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} runs and does not serve clients.
          runbook: docs/operators/alerts.md#zookeeperservernotserving

      - alert: ZooKeeperFollowerMissing
        expr: >-
          synced_followers{job="zookeeper"} - synced_non_voting_followers{job="zookeeper"}
          < quorum_size{job="zookeeper"} - 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Only {{ $value }} followers have the data of the leader {{ $labels.instance }}.
          runbook: docs/operators/alerts.md#zookeeperfollowermissing

      - alert: ZooKeeperDataDiffers
        expr: increase(digest_mismatches_count{job="zookeeper"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: The data of {{ $labels.instance }} differs from the data of its leader.
          runbook: docs/operators/alerts.md#zookeeperdatadiffers

      - alert: ZooKeeperLostCommittedWrites
        expr: quarantined_committed_copies{job="zookeeper"} > 0
        labels: {severity: critical}
        annotations:
          summary: The ensemble has lost committed writes. {{ $labels.instance }} has a copy.
          runbook: docs/operators/alerts.md#zookeeperlostcommittedwrites

      - alert: ZooKeeperFilesCorrupt
        expr: quarantined_corrupt_copies{job="zookeeper"} > 0
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} found corrupt files and quarantined them.
          runbook: docs/operators/alerts.md#zookeeperfilescorrupt

      - alert: ZooKeeperElectsTooOften
        expr: increase(election_time_count{job="zookeeper"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} took part in {{ $value }} recent elections.
          runbook: docs/operators/alerts.md#zookeeperelectstoooften

      - alert: ZooKeeperDiskRunsOut
        expr: disk_space_low{job="zookeeper"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A disk of the server {{ $labels.instance }} will soon be full.
          runbook: docs/operators/alerts.md#zookeeperdiskrunsout

      - alert: ZooKeeperDiskAlmostFull
        expr: >-
          data_dir_free_bytes{job="zookeeper"} / data_dir_total_bytes{job="zookeeper"} < 0.05
          or log_dir_free_bytes{job="zookeeper"} / log_dir_total_bytes{job="zookeeper"} < 0.05
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Only {{ $value | humanizePercentage }} of a disk of {{ $labels.instance }} is free.
          runbook: docs/operators/alerts.md#zookeeperdiskalmostfull

      # The range keeps the backups of a member that is down or has lost its disk.
      - alert: ZooKeeperBackupTooOld
        expr: >-
          time() - max by (job) (max_over_time(last_backup_timestamp_seconds{job="zookeeper"}[26h]))
          > 26 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No member has sent a backup within the last 26 hours.
          runbook: docs/operators/alerts.md#zookeeperbackuptooold

      - alert: ZooKeeperDiskSlow
        expr: >-
          rate(fsynctime_sum{job="zookeeper"}[5m])
          / rate(fsynctime_count{job="zookeeper"}[5m]) > 50
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} needs {{ $value }} ms to sync a write.
          runbook: docs/operators/alerts.md#zookeeperdiskslow

      - alert: ZooKeeperWritesSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (le) (rate(updatelatency_histogram_bucket{job="zookeeper"}[5m]))) > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: One of a hundred writes takes longer than {{ $value }} ms.
          runbook: docs/operators/alerts.md#zookeeperwritesslow

      - alert: ZooKeeperRequestsWait
        expr: outstanding_requests{job="zookeeper"} > 500
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} has {{ $value }} unanswered requests.
          runbook: docs/operators/alerts.md#zookeeperrequestswait

      - alert: ZooKeeperRefusesConnections
        expr: increase(connection_rejected{job="zookeeper"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} refuses connections because of a limit.
          runbook: docs/operators/alerts.md#zookeeperrefusesconnections

      - alert: ZooKeeperFilesRunOut
        expr: >-
          open_file_descriptor_count{job="zookeeper"}
          / max_file_descriptor_count{job="zookeeper"} > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} uses most of the files that it may open.
          runbook: docs/operators/alerts.md#zookeeperfilesrunout

      - alert: ZooKeeperMemoryRunsOut
        expr: >-
          jvm_memory_bytes_used{job="zookeeper", area="heap"}
          / jvm_memory_bytes_max{job="zookeeper", area="heap"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} uses most of the memory that it may use.
          runbook: docs/operators/alerts.md#zookeepermemoryrunsout

      - alert: ZooKeeperTreeFillsUp
        expr: tree_bytes{job="zookeeper"} / tree_limit_bytes{job="zookeeper"} > 0.7
        labels: {severity: warning}
        annotations:
          summary: The tree of {{ $labels.instance }} approaches the size at which writes fail.
          description: >-
            The largest subtrees:
            {{ range printf "sort_desc(tree_bytes_per_namespace{job='%s',instance='%s'})" $labels.job $labels.instance | query }}
            /{{ .Labels.key }} ({{ humanize1024 .Value }}B){{ end }}
          runbook: docs/operators/alerts.md#zookeepertreefillsup

      - alert: ZooKeeperCertificateExpires
        expr: tls_certificate_expiry_seconds{job="zookeeper"} - time() < 14 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: A certificate or revocation list of {{ $labels.instance }} expires within 14 days.
          runbook: docs/operators/alerts.md#zookeepercertificateexpires

      - alert: ZooKeeperCannotReloadCertificates
        expr: tls_reload_failed{job="zookeeper"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} cannot read its TLS stores, and keeps the old ones.
          runbook: docs/operators/alerts.md#zookeepercannotreloadcertificates
