# Alerts for Quipu. Load them in prometheus.yml, where the job that scrapes the nodes is called "quipu":
#   rule_files: [quipu.rules.yaml]
# `critical`: clients cannot count now. `warning`: look at it today.
groups:
  - name: quipu
    rules:
      - alert: QuipuNodeDown
        expr: up{job="quipu"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          meaning: The process has ended, or Prometheus cannot reach its HTTP port. A cluster of three continues without one node, and one in a datastore as long as any node runs.
          action: Look at the end of its log, and start it. It catches up by itself.

      - alert: QuipuNoMajority
        # On etcd and ZooKeeper, the nodes need no majority of their own.
        expr: quipu_voters_reachable * 2 <= quipu_voters and on (instance) quipu_log_engine_info{engine=~"raft|multi-paxos"}
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reaches only {{ $value }} nodes, fewer than a majority"
          meaning: Through this node, clients can change nothing. They get NOQUORUM.
          action: quipu status names the nodes that are missing. Start them, or repair the network. If their disks are lost for good, see "Recover from a lost majority" in docs/operate/operations.md.

      - alert: QuipuNoLeader
        expr: quipu_shard_has_leader == 0 and on (instance, shard) quipu_log_engine_info{engine=~"raft|multi-paxos"}
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader for shard {{ $labels.shard }}"
          meaning: Changes to the counters of this shard wait. An election takes about a second, so something prevents it.
          action: quipu status and quipu shards name the nodes that are missing.

      - alert: QuipuRefusesChanges
        expr: quipu_node_accepts_changes == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} accepts no changes"
          meaning: The node is starting, has no majority, has reached a limit, or its disk is full. Or its datastore does not answer, or a shard there has no node.
          action: The first line of quipu status says which, and what to do.

      - alert: QuipuShardStalled
        expr: quipu_shard_stalled == 1
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} makes no progress on {{ $labels.instance }}"
          meaning: A change has been waiting for 3 s or more. Too many replicas are sick or down, or the datastore does not answer.
          action: The first line of quipu status names the nodes and the cause.

      - alert: QuipuNodeSick
        expr: quipu_node_sick == 1
        labels: { severity: warning }
        annotations:
          summary: "The disk, process or network of {{ $labels.instance }} hangs or is very slow"
          meaning: The node is not ready. If the other nodes can do without it, it has left its leaderships and its clients to them.
          action: quipu status says which it is. Repair that, or replace the node. It serves again by itself when it has recovered.

      - alert: QuipuNodeDroppedOut
        expr: quipu_node_evacuated == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has dropped out, because its disk or its memory is full"
          meaning: The other nodes go on without it, so its shards have one copy less until it returns or is replaced.
          action: quipu status says how much it lacks. Free some space, or give it more memory. It then returns by itself.

      - alert: QuipuNodeUnreachable
        expr: quipu_peer_reachable == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.node }}"
          meaning: The node is down, or the network between the two is broken.
          action: quipu status shows the reason. Start the node, or check the firewall on its port for other nodes (7381).

      - alert: QuipuControllerFailing
        expr: quipu_controller_failing_seconds >= 300
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the background work {{ $labels.controller }} has been failing for {{ $value | humanizeDuration }}"
          meaning: Work that no client waits for does not get done, such as a move, a split or the trimming of a log.
          action: quipu status at that node shows the last error.

      - alert: QuipuNodeRelayed
        expr: quipu_peer_relayed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $labels.node }} only through a third node"
          meaning: The connection between the two is broken. One more failure can disconnect a node.
          action: Check cables, routes and firewalls between the two.

      - alert: QuipuFollowerLags
        expr: quipu_follower_lag_records > 1000
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is {{ $value }} records behind in shard {{ $labels.shard }}"
          meaning: The node receives the log more slowly than the others write it. Until it has caught up, it is no replacement for another one.
          action: Look at its CPU, its disk (quipu_disk_wal_fsync_duration_seconds) and its network.

      - alert: QuipuDiskNearlyFull
        expr: quipu_disk_free_bytes / quipu_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          meaning: On a full disk, the node drops out. If the others cannot do without it, its shards refuse new keys.
          action: quipu_disk_used_bytes shows what Quipu uses. Free some space, or enlarge the volume. You do not have to restart the node.

      - alert: QuipuFullSoon
        expr: quipu_capacity_used_bytes{resource="memory"} / quipu_capacity_limit_bytes > 0.8 or (quipu_capacity_full_in_seconds < 86400 and quipu_capacity_used_bytes / quipu_capacity_limit_bytes > 0.5)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.resource }} of {{ $labels.instance }} is full, or will be soon"
          meaning: When it is full, the node drops out if the others have room. Otherwise its shards refuse new keys and holds; with a full disk or no memory at all, new idempotency keys too. Existing counters go on counting.
          action: quipu status says when it will be full. Delete keys or let them expire. A shorter retention of idempotency keys slows the growth. For memory and disk, you can also use a larger machine, or add nodes.

      - alert: QuipuWritesSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(quipu_write_stage_duration_seconds_bucket{stage="commit"}[5m]))) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "1 % of the changes through {{ $labels.instance }} take over {{ $value | humanizeDuration }} to reach the disks"
          meaning: A disk or the network is slow, for one node or for a majority. Or the datastore is.
          action: Compare quipu_disk_wal_fsync_duration_seconds and quipu_peer_round_trip_seconds of all nodes.

      - alert: QuipuRefusals
        # These errors are caused by the server. Clients cause the others, such as OUT_OF_BOUNDS: sold out.
        expr: >-
          sum by (instance, code) (rate(quipu_errors_total{
          code=~"OVERLOADED|NOQUORUM|DISK_FULL|LOG_FULL|DATA_DIRECTORY_LOST|INDOUBT|CONFLICT"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests per second: {{ $labels.code }}"
          meaning: docs/reference/errors.md explains the reason. Clients should repeat these requests, with the same idempotency key.
          action: Look at the other alerts first, and at quipu status. Without any, there is more load than the node can take.

      - alert: QuipuLoginsRefused
        expr: rate(quipu_login_failures_total[5m]) > 0.2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} logins per second"
          meaning: An application has an old token, or somebody tries to guess one.
          action: quipu user list shows the users. CLIENT LIST (redis-cli, as admin) shows who is connected.

      - alert: QuipuConnectionsNearLimit
        # One user gets at most three quarters.
        expr: quipu_resp_connections / quipu_resp_connections_limit > 0.7
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the connections that it allows"
          meaning: At the limit, new clients are refused.
          action: Let applications share connections, or raise --max-clients.

      - alert: QuipuCertificateEnds
        expr: quipu_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the certificate for {{ $labels.use }} on {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          meaning: After that, clients and other nodes refuse the connection.
          action: Replace tls.crt and tls.key in the directory given with --tls. The node reads them within ten seconds, without a restart.

      - alert: QuipuStatesDiverged
        expr: increase(quipu_state_divergences_total[1h]) > 0 or quipu_state_disputed == 1
        for: 0s
        labels: { severity: critical }
        annotations:
          summary: "the state of shard {{ $labels.shard }} on {{ $labels.instance }} differs from that of other nodes"
          meaning: Faulty memory, a faulty disk or a bug changed it. Against a majority, the node discards its state and copies the right one.
          action: Test memory and disk of this machine, and keep its log. If no majority decides, compare the counters of both nodes before you remove one.

      - alert: QuipuFilesDamaged
        expr: quipu_damaged_files > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has damaged files that are not repaired yet"
          meaning: No running node has a good copy of the damaged data, or the repair has no room. More damage may lose data.
          action: quipu status at that node names the file, and says what to do. Start the nodes that are down, and check the disk.

      - alert: QuipuShardStopped
        expr: quipu_shard_stopped == 1 or increase(quipu_apply_failures_total[1h]) > 0
        for: 0s
        labels: { severity: critical }
        annotations:
          summary: "a bug or a damaged file has stopped the replica of shard {{ $labels.shard }} on {{ $labels.instance }}"
          meaning: It could not apply a record of the log. If another replica could, it copies that state. Otherwise the shard serves nobody.
          action: Run quipu status, which says whether you have to void the command. Report the bug with the line from the log.

      - alert: QuipuClockWrong
        expr: abs(quipu_clock_offset_seconds) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          meaning: Keys expire by the clocks of most nodes. A single server follows its own clock slowly.
          action: Correct the clock, and check the time service (NTP).

      - alert: QuipuArchiveBehind
        expr: quipu_archive_lag_seconds > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }}: the archive is {{ $value | humanizeDuration }} behind, and
            {{ with printf "quipu_archive_restorable_timestamp_seconds{instance='%s'}" $labels.instance | query }}a restore would end at
            {{ . | first | value | humanizeTimestamp }}{{ else }}nothing can be restored{{ end }}
          meaning: If all disks were lost now, so would be the changes since then.
          action: quipu status says what is missing, or why the location cannot be reached. Ask each node, because each archives the shards that it leads.

      - alert: QuipuBackupOld
        # Twice the default of quipu backup schedule --every.
        expr: time() - quipu_backup_last_timestamp_seconds > 2 * 86400
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "the last backup that {{ $labels.instance }} finds is {{ $value | humanizeDuration }} old"
          meaning: A restore has to replay all changes since then, and needs every file of them.
          action: Start quipu backup schedule with the location of the archive, or look at its output.

      - alert: QuipuSettingsDiffer
        expr: quipu_settings_warnings > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} disagrees with {{ $value }} settings of its cluster"
          meaning: The node lacks a new secret, or has flags without effect. Or an archive, a webhook or TLS is off since a restore or a restart.
          action: The first line of quipu status on this node names the setting, and what to do.
