# Checks the alerts without a server: promtool test rules quipu.rules.test.yaml
rule_files: [quipu.rules.yaml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster raises no alert
    interval: 1m
    input_series:
      - { series: 'up{job="quipu", instance="n1"}', values: "1x30" }
      - { series: 'quipu_voters{instance="n1"}', values: "3x30" }
      - { series: 'quipu_voters_reachable{instance="n1"}', values: "2x30" }
      - { series: 'quipu_shard_has_leader{instance="n1", shard="0"}', values: "1x30" }
      - { series: 'quipu_log_engine_info{instance="n1", shard="0", engine="raft"}', values: "1x30" }
      # etcd has its own leader, which the nodes don't see.
      - { series: 'quipu_shard_has_leader{instance="n1", shard="1"}', values: "0x30" }
      - { series: 'quipu_log_engine_info{instance="n1", shard="1", engine="etcd"}', values: "1x30" }
      - { series: 'quipu_node_accepts_changes{instance="n1"}', values: "1x30" }
      - { series: 'quipu_peer_reachable{instance="n1", node="n2"}', values: "1x30" }
      - { series: 'quipu_peer_relayed{instance="n1", node="n2"}', values: "0x30" }
      - { series: 'quipu_controller_failing_seconds{instance="n1", controller="splits"}', values: "20x30" }
      - { series: 'quipu_follower_lag_records{instance="n1", shard="0", node="n2"}', values: "12x30" }
      - { series: 'quipu_disk_free_bytes{instance="n1"}', values: "50x30" }
      - { series: 'quipu_disk_size_bytes{instance="n1"}', values: "100x30" }
      - {
          series: 'quipu_write_stage_duration_seconds_bucket{instance="n1", stage="commit", le="0.01"}',
          values: "0+100x30",
        }
      - {
          series: 'quipu_write_stage_duration_seconds_bucket{instance="n1", stage="commit", le="+Inf"}',
          values: "0+100x30",
        }
      # "Sold out" is not a server error.
      - { series: 'quipu_errors_total{instance="n1", protocol="resp", code="OUT_OF_BOUNDS"}', values: "0+6000x30" }
      - { series: 'quipu_login_failures_total{instance="n1"}', values: "0+1x30" }
      - { series: 'quipu_resp_connections{instance="n1"}', values: "60x30" }
      - { series: 'quipu_resp_connections_limit{instance="n1"}', values: "100x30" }
      - { series: 'quipu_certificate_expiry_timestamp_seconds{instance="n1", use="clients"}', values: "2000000x30" }
      - { series: 'quipu_state_divergences_total{instance="n1", shard="0"}', values: "1x30" }
      - { series: 'quipu_state_disputed{instance="n1", shard="0"}', values: "0x30" }
      - { series: 'quipu_clock_offset_seconds{instance="n1", shard="0"}', values: "-0.2x30" }
      - { series: 'quipu_archive_lag_seconds{instance="n1"}', values: "9x30" }
      - { series: 'quipu_backup_last_timestamp_seconds{instance="n1"}', values: "-86400x60" }
      - { series: 'quipu_settings_warnings{instance="n1"}', values: "0x60" }
    promql_expr_test:
      - { expr: "ALERTS", eval_time: 25m, exp_samples: [] }

  - name: every fault raises its alert
    interval: 1m
    input_series:
      - { series: 'up{job="quipu", instance="n1"}', values: "0x30" }
      - { series: 'quipu_voters{instance="n1"}', values: "4x30" }
      - { series: 'quipu_voters_reachable{instance="n1"}', values: "2x30" }
      - { series: 'quipu_shard_has_leader{instance="n1", shard="0"}', values: "0x30" }
      - { series: 'quipu_log_engine_info{instance="n1", shard="0", engine="raft"}', values: "1x30" }
      - { series: 'quipu_node_accepts_changes{instance="n1"}', values: "0x30" }
      - { series: 'quipu_peer_reachable{instance="n1", node="n2"}', values: "0x30" }
      - { series: 'quipu_peer_relayed{instance="n1", node="n2"}', values: "1x30" }
      - { series: 'quipu_controller_failing_seconds{instance="n1", controller="splits"}', values: "0+60x30" }
      - { series: 'quipu_follower_lag_records{instance="n1", shard="0", node="n2"}', values: "1200x30" }
      - { series: 'quipu_disk_free_bytes{instance="n1"}', values: "5x30" }
      - { series: 'quipu_disk_size_bytes{instance="n1"}', values: "100x30" }
      - {
          series: 'quipu_write_stage_duration_seconds_bucket{instance="n1", stage="commit", le="0.01"}',
          values: "0+90x30",
        }
      - {
          series: 'quipu_write_stage_duration_seconds_bucket{instance="n1", stage="commit", le="1"}',
          values: "0+100x30",
        }
      - {
          series: 'quipu_write_stage_duration_seconds_bucket{instance="n1", stage="commit", le="+Inf"}',
          values: "0+100x30",
        }
      - { series: 'quipu_errors_total{instance="n1", protocol="resp", code="OVERLOADED"}', values: "0+50x30" }
      - { series: 'quipu_errors_total{instance="n1", protocol="http", code="OVERLOADED"}', values: "0+50x30" }
      - { series: 'quipu_capacity_used_bytes{instance="n1", resource="disk"}', values: "60x30" }
      - { series: 'quipu_capacity_limit_bytes{instance="n1", resource="disk"}', values: "100x30" }
      - { series: 'quipu_capacity_full_in_seconds{instance="n1", resource="disk"}', values: "40000x30" }
      - { series: 'quipu_login_failures_total{instance="n1"}', values: "0+60x30" }
      - { series: 'quipu_resp_connections{instance="n1"}', values: "95x30" }
      - { series: 'quipu_resp_connections_limit{instance="n1"}', values: "100x30" }
      - { series: 'quipu_certificate_expiry_timestamp_seconds{instance="n1", use="clients"}', values: "1000000x30" }
      - { series: 'quipu_state_divergences_total{instance="n1", shard="0"}', values: "0x20 1x10" }
      - { series: 'quipu_damaged_files{instance="n1"}', values: "0x10 1x20" }
      - { series: 'quipu_shard_stopped{instance="n1", shard="0"}', values: "0x20 1x10" }
      - { series: 'quipu_shard_stalled{instance="n1", shard="0"}', values: "0x20 1x10" }
      - { series: 'quipu_node_evacuated{instance="n1"}', values: "0x20 1x10" }
      - { series: 'quipu_node_sick{instance="n1"}', values: "0x20 1x10" }
      - { series: 'quipu_clock_offset_seconds{instance="n1", shard="0"}', values: "-3600x30" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="QuipuNodeDown"}', value: 1 }
          - { labels: '{alertname="QuipuNoMajority"}', value: 1 }
          - { labels: '{alertname="QuipuNoLeader"}', value: 1 }
          - { labels: '{alertname="QuipuWritesRejected"}', value: 1 }
          - { labels: '{alertname="QuipuShardStalled"}', value: 1 }
          - { labels: '{alertname="QuipuNodeSick"}', value: 1 }
          - { labels: '{alertname="QuipuNodeDroppedOut"}', value: 1 }
          - { labels: '{alertname="QuipuNodeUnreachable"}', value: 1 }
          - { labels: '{alertname="QuipuNodeRelayed"}', value: 1 }
          - { labels: '{alertname="QuipuControllerFailing"}', value: 1 }
          - { labels: '{alertname="QuipuFollowerLagging"}', value: 1 }
          - { labels: '{alertname="QuipuDiskNearlyFull"}', value: 1 }
          - { labels: '{alertname="QuipuFullSoon"}', value: 1 }
          - { labels: '{alertname="QuipuWritesSlow"}', value: 1 }
          - { labels: '{alertname="QuipuRequestErrors"}', value: 1 }
          - { labels: '{alertname="QuipuLoginFailures"}', value: 1 }
          - { labels: '{alertname="QuipuConnectionsNearLimit"}', value: 1 }
          - { labels: '{alertname="QuipuCertificateExpiring"}', value: 1 }
          - { labels: '{alertname="QuipuStatesDiverged"}', value: 1 }
          - { labels: '{alertname="QuipuFilesDamaged"}', value: 1 }
          - { labels: '{alertname="QuipuShardStopped"}', value: 1 }
          - { labels: '{alertname="QuipuClockWrong"}', value: 1 }

  - name: a stale archive, an old backup and differing settings raise their alerts
    interval: 1m
    input_series:
      - { series: 'quipu_archive_lag_seconds{instance="n1"}', values: "0+60x60" }
      - { series: 'quipu_archive_restorable_timestamp_seconds{instance="n1"}', values: "30x60" }
      - { series: 'quipu_backup_last_timestamp_seconds{instance="n1"}', values: "-180000x60" }
      - { series: 'quipu_settings_warnings{instance="n1"}', values: "1x60" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="QuipuArchiveBehind"}', value: 1 }
          - { labels: '{alertname="QuipuBackupOld"}', value: 1 }
          - { labels: '{alertname="QuipuSettingsDiffer"}', value: 1 }
    alert_rule_test:
      - eval_time: 40m
        alertname: QuipuArchiveBehind
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: "n1: the archive is 40m 0s behind, and a restore would end at 1970-01-01 00:00:30 +0000 UTC"
              runbook_url: docs/operate/runbooks.md#quipuarchivebehind
