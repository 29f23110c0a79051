# Alert rules for an ensemble that Prometheus reads as the job `zookeeper`. docs/operators/operating.md
# explains what to do about each alert. Remove the first rule for a server that runs alone.

groups:
  - name: zookeeper
    rules:
      - alert: ZooKeeperHasNoLeader
        expr: absent(leader_uptime{job="zookeeper"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The ensemble has no leader. Clients cannot write.

      - alert: ZooKeeperServerDown
        expr: up{job="zookeeper"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} does not answer.

      - alert: ZooKeeperServerNotServing
        expr: up{job="zookeeper"} == 1 unless on (instance) znode_count{job="zookeeper"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} runs and does not serve clients.

      - alert: ZooKeeperFollowerMissing
        expr: >-
          synced_followers{job="zookeeper"} - synced_non_voting_followers{job="zookeeper"}
          < quorum_size{job="zookeeper"} - 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Only {{ $value }} followers have the data of the leader {{ $labels.instance }}.

      - alert: ZooKeeperDataDiffers
        expr: increase(digest_mismatches_count{job="zookeeper"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: The data of {{ $labels.instance }} differs from the data of its leader.

      - alert: ZooKeeperLostCommittedWrites
        expr: set_aside_committed_copies{job="zookeeper"} > 0
        labels: {severity: critical}
        annotations:
          summary: The ensemble has lost committed writes. {{ $labels.instance }} has a copy.

      - alert: ZooKeeperFilesDamaged
        expr: set_aside_damaged_copies{job="zookeeper"} > 0
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} found damaged files and set them aside.

      - alert: ZooKeeperElectsTooOften
        expr: increase(election_time_count{job="zookeeper"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} took part in {{ $value }} recent elections.

      - alert: ZooKeeperDiskRunsOut
        expr: disk_space_low{job="zookeeper"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A disk of the server {{ $labels.instance }} will soon be full.

      - alert: ZooKeeperDiskSlow
        expr: >-
          rate(fsynctime_sum{job="zookeeper"}[5m])
          / rate(fsynctime_count{job="zookeeper"}[5m]) > 50
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} needs {{ $value }} ms to sync a write.

      - alert: ZooKeeperWritesSlow
        expr: >-
          histogram_quantile(0.99,
          sum by (le) (rate(updatelatency_histogram_bucket{job="zookeeper"}[5m]))) > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: One of a hundred writes takes longer than {{ $value }} ms.

      - alert: ZooKeeperRequestsWait
        expr: outstanding_requests{job="zookeeper"} > 500
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} has {{ $value }} unanswered requests.

      - alert: ZooKeeperRefusesConnections
        expr: increase(connection_rejected{job="zookeeper"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} refuses connections because of a limit.

      - alert: ZooKeeperFilesRunOut
        expr: >-
          open_file_descriptor_count{job="zookeeper"}
          / max_file_descriptor_count{job="zookeeper"} > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} uses most of the files that it may open.

      - alert: ZooKeeperMemoryRunsOut
        expr: >-
          jvm_memory_bytes_used{job="zookeeper", area="heap"}
          / jvm_memory_bytes_max{job="zookeeper", area="heap"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} uses most of the memory that it may use.

      - alert: ZooKeeperCertificateExpires
        expr: tls_certificate_expiry_seconds{job="zookeeper"} - time() < 14 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: A certificate or revocation list of {{ $labels.instance }} expires within 14 days.

      - alert: ZooKeeperCannotReloadCertificates
        expr: tls_reload_failed{job="zookeeper"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} cannot read its TLS stores, and keeps the old ones.
