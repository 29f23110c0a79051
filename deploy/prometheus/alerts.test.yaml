# `promtool test rules alerts.test.yaml` checks that each alert fires when it should, and that none
# fires for a healthy ensemble.

rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: no alert fires for a healthy leader and its follower
    interval: 1m
    input_series:
      - {series: 'up{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'up{job="zookeeper", instance="follower"}', values: 1x30}
      - {series: 'znode_count{job="zookeeper", instance="leader"}', values: 5x30}
      - {series: 'znode_count{job="zookeeper", instance="follower"}', values: 5x30}
      - {series: 'leader_uptime{job="zookeeper", instance="leader"}', values: 0+60000x30}
      - {series: 'quorum_size{job="zookeeper", instance="leader"}', values: 2x30}
      - {series: 'quorum_size{job="zookeeper", instance="follower"}', values: 2x30}
      - {series: 'synced_followers{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'synced_non_voting_followers{job="zookeeper", instance="leader"}', values: 0x30}
      - {series: 'digest_mismatches_count{job="zookeeper", instance="follower"}', values: 0x30}
      - {series: 'quarantined_committed_copies{job="zookeeper", instance="leader"}', values: 0x30}
      - {series: 'quarantined_corrupt_copies{job="zookeeper", instance="leader"}', values: 0x30}
      - {series: 'disk_space_low{job="zookeeper", instance="leader"}', values: 0x30}
      - {series: 'data_dir_free_bytes{job="zookeeper", instance="leader"}', values: 6x30}
      - {series: 'data_dir_total_bytes{job="zookeeper", instance="leader"}', values: 100x30}
      - {series: 'log_dir_free_bytes{job="zookeeper", instance="leader"}', values: 6x30}
      - {series: 'log_dir_total_bytes{job="zookeeper", instance="leader"}', values: 100x30}
      - {series: 'election_time_count{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'fsynctime_sum{job="zookeeper", instance="leader"}', values: 0+1000x30}
      - {series: 'fsynctime_count{job="zookeeper", instance="leader"}', values: 0+500x30}
      - series: 'updatelatency_histogram_bucket{job="zookeeper", instance="leader", le="8"}'
        values: 0+500x30
      - series: 'updatelatency_histogram_bucket{job="zookeeper", instance="leader", le="+Inf"}'
        values: 0+500x30
      - {series: 'outstanding_requests{job="zookeeper", instance="leader"}', values: 3x30}
      - {series: 'connection_rejected{job="zookeeper", instance="leader"}', values: 0x30}
      - {series: 'open_file_descriptor_count{job="zookeeper", instance="leader"}', values: 100x30}
      - {series: 'max_file_descriptor_count{job="zookeeper", instance="leader"}', values: 1024x30}
      - series: 'tls_certificate_expiry_seconds{job="zookeeper", instance="leader"}'
        values: 2000000x30
      - {series: 'tls_reload_failed{job="zookeeper", instance="leader"}', values: 0x30}
      - series: 'jvm_memory_bytes_used{job="zookeeper", instance="leader", area="heap"}'
        values: 100x30
      - series: 'jvm_memory_bytes_max{job="zookeeper", instance="leader", area="heap"}'
        values: 1000x30
    promql_expr_test:
      - {eval_time: 25m, expr: ALERTS, exp_samples: []}

  - name: each alert fires
    interval: 1m
    input_series:
      - {series: 'up{job="zookeeper", instance="down"}', values: 0x30}
      - {series: 'up{job="zookeeper", instance="looking"}', values: 1x30}
      - {series: 'up{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'znode_count{job="zookeeper", instance="leader"}', values: 5x30}
      - {series: 'leader_uptime{job="zookeeper", instance="leader"}', values: 0+60000x30}
      - {series: 'quorum_size{job="zookeeper", instance="leader"}', values: 3x30}
      - {series: 'synced_followers{job="zookeeper", instance="leader"}', values: 2x30}
      - {series: 'synced_non_voting_followers{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'digest_mismatches_count{job="zookeeper", instance="leader"}', values: 0+1x30}
      - {series: 'quarantined_committed_copies{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'quarantined_corrupt_copies{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'disk_space_low{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'election_time_count{job="zookeeper", instance="leader"}', values: 0+1x30}
      - {series: 'fsynctime_sum{job="zookeeper", instance="leader"}', values: 0+50000x30}
      - {series: 'fsynctime_count{job="zookeeper", instance="leader"}', values: 0+500x30}
      - series: 'updatelatency_histogram_bucket{job="zookeeper", instance="leader", le="1024"}'
        values: 0+100x30
      - series: 'updatelatency_histogram_bucket{job="zookeeper", instance="leader", le="2048"}'
        values: 0+500x30
      - series: 'updatelatency_histogram_bucket{job="zookeeper", instance="leader", le="+Inf"}'
        values: 0+500x30
      - {series: 'outstanding_requests{job="zookeeper", instance="leader"}', values: 1000x30}
      - {series: 'connection_rejected{job="zookeeper", instance="leader"}', values: 0+1x30}
      - {series: 'open_file_descriptor_count{job="zookeeper", instance="leader"}', values: 1000x30}
      - {series: 'max_file_descriptor_count{job="zookeeper", instance="leader"}', values: 1024x30}
      - series: 'tls_certificate_expiry_seconds{job="zookeeper", instance="leader"}'
        values: 1000000x30
      - {series: 'tls_reload_failed{job="zookeeper", instance="leader"}', values: 1x30}
      - {series: 'tree_bytes{job="zookeeper", instance="leader"}', values: 71x30}
      - {series: 'tree_limit_bytes{job="zookeeper", instance="leader"}', values: 100x30}
      - series: 'jvm_memory_bytes_used{job="zookeeper", instance="leader", area="heap"}'
        values: 900x30
      - series: 'jvm_memory_bytes_max{job="zookeeper", instance="leader", area="heap"}'
        values: 1000x30
    promql_expr_test:
      - eval_time: 25m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="ZooKeeperServerDown"}', value: 1}
          - {labels: '{alertname="ZooKeeperServerNotServing"}', value: 1}
          - {labels: '{alertname="ZooKeeperFollowerMissing"}', value: 1}
          - {labels: '{alertname="ZooKeeperDataDiffers"}', value: 1}
          - {labels: '{alertname="ZooKeeperLostCommittedWrites"}', value: 1}
          - {labels: '{alertname="ZooKeeperFilesCorrupt"}', value: 1}
          - {labels: '{alertname="ZooKeeperElectsTooOften"}', value: 1}
          - {labels: '{alertname="ZooKeeperDiskRunsOut"}', value: 1}
          - {labels: '{alertname="ZooKeeperDiskSlow"}', value: 1}
          - {labels: '{alertname="ZooKeeperWritesSlow"}', value: 1}
          - {labels: '{alertname="ZooKeeperRequestsWait"}', value: 1}
          - {labels: '{alertname="ZooKeeperRefusesConnections"}', value: 1}
          - {labels: '{alertname="ZooKeeperFilesRunOut"}', value: 1}
          - {labels: '{alertname="ZooKeeperMemoryRunsOut"}', value: 1}
          - {labels: '{alertname="ZooKeeperTreeFillsUp"}', value: 1}
          - {labels: '{alertname="ZooKeeperCertificateExpires"}', value: 1}
          - {labels: '{alertname="ZooKeeperCannotReloadCertificates"}', value: 1}

  - name: the alert about a missing leader fires
    interval: 1m
    input_series:
      - {series: 'up{job="zookeeper", instance="looking"}', values: 1x30}
    promql_expr_test:
      - eval_time: 25m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="ZooKeeperHasNoLeader"}', value: 1}
          - {labels: '{alertname="ZooKeeperServerNotServing"}', value: 1}

  - name: each server with an almost full disk has one alert
    interval: 1m
    input_series:
      - {series: 'data_dir_free_bytes{job="zookeeper", instance="data"}', values: 3x9}
      - {series: 'data_dir_total_bytes{job="zookeeper", instance="data"}', values: 100x9}
      - {series: 'log_dir_free_bytes{job="zookeeper", instance="data"}', values: 50x9}
      - {series: 'log_dir_total_bytes{job="zookeeper", instance="data"}', values: 100x9}
      - {series: 'data_dir_free_bytes{job="zookeeper", instance="log"}', values: 50x9}
      - {series: 'data_dir_total_bytes{job="zookeeper", instance="log"}', values: 100x9}
      - {series: 'log_dir_free_bytes{job="zookeeper", instance="log"}', values: 3x9}
      - {series: 'log_dir_total_bytes{job="zookeeper", instance="log"}', values: 100x9}
      - {series: 'data_dir_free_bytes{job="zookeeper", instance="both"}', values: 3x9}
      - {series: 'data_dir_total_bytes{job="zookeeper", instance="both"}', values: 100x9}
      - {series: 'log_dir_free_bytes{job="zookeeper", instance="both"}', values: 3x9}
      - {series: 'log_dir_total_bytes{job="zookeeper", instance="both"}', values: 100x9}
    promql_expr_test:
      - eval_time: 5m
        expr: count by (instance) (ALERTS{alertname="ZooKeeperDiskAlmostFull", alertstate="firing"})
        exp_samples:
          - {labels: '{instance="data"}', value: 1}
          - {labels: '{instance="log"}', value: 1}
          - {labels: '{instance="both"}', value: 1}

  # The clock of a test begins at 0, so these series begin after 30 hours.
  - name: the newest backup of any member counts, also after that member has lost its disk
    interval: 1h
    input_series:
      - {series: 'last_backup_timestamp_seconds{job="zookeeper", instance="a"}', values: _x30 108000x1 _x2 0x30}
      - {series: 'last_backup_timestamp_seconds{job="zookeeper", instance="b"}', values: _x30 0x34}
    promql_expr_test:
      - eval_time: 56h
        expr: count_over_time(ALERTS{alertname="ZooKeeperBackupTooOld"}[56h])
        exp_samples: []
      - eval_time: 58h
        expr: count(ALERTS{alertname="ZooKeeperBackupTooOld", alertstate="firing"})
        exp_samples: [{labels: '{}', value: 1}]

  - name: an ensemble without any backup has one hour to get the first
    interval: 1h
    input_series:
      - {series: 'last_backup_timestamp_seconds{job="zookeeper", instance="a"}', values: _x30 0x2}
      - {series: 'last_backup_timestamp_seconds{job="zookeeper", instance="b"}', values: _x30 0x2}
    promql_expr_test:
      - eval_time: 30h59m
        expr: count(ALERTS{alertname="ZooKeeperBackupTooOld", alertstate="firing"})
        exp_samples: []
      - eval_time: 31h1m
        expr: count(ALERTS{alertname="ZooKeeperBackupTooOld", alertstate="firing"})
        exp_samples: [{labels: '{}', value: 1}]
