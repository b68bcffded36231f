# Alerts for Quipu. They expect a scrape job named "quipu". Load them in prometheus.yml:
#   rule_files: [quipu.rules.yaml]
# A critical alert needs attention now, and a warning needs it today.
# Each runbook_url is a path in the quipudb package. To link to a hosted site, prefix it with the site's URL and use .html.
groups:
  - name: quipu
    rules:
      - alert: QuipuNodeDown
        expr: up{job="quipu"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down"
          runbook_url: docs/operate/runbooks.md#quipunodedown

      - alert: QuipuNoMajority
        # Nodes in a datastore don't need a majority.
        expr: quipu_voters_reachable * 2 <= quipu_voters and on (instance) quipu_log_engine_info{engine=~"raft|multi-paxos"}
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reaches only {{ $value }} voters, which is not a majority"
          runbook_url: docs/operate/runbooks.md#quipunomajority

      - alert: QuipuNoLeader
        expr: quipu_shard_has_leader == 0 and on (instance, shard) quipu_log_engine_info{engine=~"raft|multi-paxos"}
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} has no leader on {{ $labels.instance }}"
          runbook_url: docs/operate/runbooks.md#quipunoleader

      - alert: QuipuWritesRejected
        expr: quipu_node_accepts_changes == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not accepting changes"
          runbook_url: docs/operate/runbooks.md#quipuwritesrejected

      - alert: QuipuShardStalled
        expr: quipu_shard_stalled == 1
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} is stalled on {{ $labels.instance }}"
          runbook_url: docs/operate/runbooks.md#quipushardstalled

      - alert: QuipuNodeSick
        expr: quipu_node_sick == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a stalled or very slow disk, process or network"
          runbook_url: docs/operate/runbooks.md#quipunodesick

      - alert: QuipuNodeDroppedOut
        expr: quipu_node_evacuated == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} dropped out because its disk or memory is full"
          runbook_url: docs/operate/runbooks.md#quipunodedroppedout

      - alert: QuipuNodeUnreachable
        expr: quipu_peer_reachable == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.node }}"
          runbook_url: docs/operate/runbooks.md#quipunodeunreachable

      - alert: QuipuControllerFailing
        expr: quipu_controller_failing_seconds >= 300
        labels: { severity: warning }
        annotations:
          summary: "Controller {{ $labels.controller }} on {{ $labels.instance }} has been failing for {{ $value | humanizeDuration }}"
          runbook_url: docs/operate/runbooks.md#quipucontrollerfailing

      - alert: QuipuNodeRelayed
        expr: quipu_peer_relayed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $labels.node }} only through a third node"
          runbook_url: docs/operate/runbooks.md#quipunoderelayed

      - alert: QuipuFollowerLagging
        expr: quipu_follower_lag_records > 1000
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is {{ $value }} records behind in shard {{ $labels.shard }}"
          runbook_url: docs/operate/runbooks.md#quipufollowerlagging

      - alert: QuipuDiskNearlyFull
        expr: quipu_disk_free_bytes / quipu_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk free"
          runbook_url: docs/operate/runbooks.md#quipudisknearlyfull

      - alert: QuipuFullSoon
        expr: quipu_capacity_used_bytes{resource="memory"} / quipu_capacity_limit_bytes > 0.8 or (quipu_capacity_full_in_seconds < 86400 and quipu_capacity_used_bytes / quipu_capacity_limit_bytes > 0.5)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running out of {{ $labels.resource }}"
          runbook_url: docs/operate/runbooks.md#quipufullsoon

      - alert: QuipuWritesSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(quipu_write_stage_duration_seconds_bucket{stage="commit"}[5m]))) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The p99 commit latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          runbook_url: docs/operate/runbooks.md#quipuwritesslow

      - alert: QuipuRequestErrors
        # Only server-side errors. Others, such as OUT_OF_BOUNDS (sold out), are normal replies.
        expr: >-
          sum by (instance, code) (rate(quipu_errors_total{
          code=~"OVERLOADED|NOQUORUM|DISK_FULL|LOG_FULL|DATA_DIRECTORY_LOST|INDOUBT|ABORTED"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is failing {{ $value | humanize }} requests per second with {{ $labels.code }}"
          runbook_url: docs/operate/runbooks.md#quipurequesterrors

      - alert: QuipuLoginFailures
        expr: rate(quipu_login_failures_total[5m]) > 0.2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is rejecting {{ $value | humanize }} logins per second"
          runbook_url: docs/operate/runbooks.md#quipuloginfailures

      - alert: QuipuConnectionsNearLimit
        # One user gets at most three quarters.
        expr: quipu_resp_connections / quipu_resp_connections_limit > 0.7
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its connection limit"
          runbook_url: docs/operate/runbooks.md#quipuconnectionsnearlimit

      - alert: QuipuCertificateExpiring
        expr: quipu_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The certificate for {{ $labels.use }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook_url: docs/operate/runbooks.md#quipucertificateexpiring

      - alert: QuipuStatesDiverged
        expr: increase(quipu_state_divergences_total[1h]) > 0 or quipu_state_disputed == 1
        for: 0s
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} on {{ $labels.instance }} has diverged from other replicas"
          runbook_url: docs/operate/runbooks.md#quipustatesdiverged

      - alert: QuipuFilesDamaged
        expr: quipu_damaged_files > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has damaged files that have not been repaired"
          runbook_url: docs/operate/runbooks.md#quipufilesdamaged

      - alert: QuipuShardStopped
        expr: quipu_shard_stopped == 1 or increase(quipu_apply_failures_total[1h]) > 0
        for: 0s
        labels: { severity: critical }
        annotations:
          summary: "A bug or a damaged file stopped shard {{ $labels.shard }} on {{ $labels.instance }}"
          runbook_url: docs/operate/runbooks.md#quipushardstopped

      - alert: QuipuClockWrong
        expr: abs(quipu_clock_offset_seconds) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock on {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          runbook_url: docs/operate/runbooks.md#quipuclockwrong

      - alert: QuipuArchiveBehind
        expr: quipu_archive_lag_seconds > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }}: the archive is {{ $value | humanizeDuration }} behind, and
            {{ with printf "quipu_archive_restorable_timestamp_seconds{instance='%s'}" $labels.instance | query }}a restore would end at
            {{ . | first | value | humanizeTimestamp }}{{ else }}nothing can be restored{{ end }}
          runbook_url: docs/operate/runbooks.md#quipuarchivebehind

      - alert: QuipuBackupOld
        # Twice the default of quipu backup schedule --every.
        expr: time() - quipu_backup_last_timestamp_seconds > 2 * 86400
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The newest backup seen by {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
          runbook_url: docs/operate/runbooks.md#quipubackupold

      - alert: QuipuSettingsDiffer
        expr: quipu_settings_warnings > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} disagrees with {{ $value }} cluster-wide settings"
          runbook_url: docs/operate/runbooks.md#quipusettingsdiffer
