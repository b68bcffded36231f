/**
 * Every metric of a node, with its meaning and its source. docs/reference/metrics.md is generated from this table. Each
 * node reports only what it knows itself. No label grows with the number of keys, clients or paths, because each value
 * of a label creates a new time series.
 */
import type { ArchiveStatus, ClusterStatus, NodeStatus, ShardStatus } from "@quipu/cluster";
import type { PeerStatus } from "@quipu/core";
import type { ClientMemory } from "@quipu/platform/connections/client-memory";
import type { ClientSlots } from "@quipu/platform/connections/client-slots";
import type { DiskFigures } from "@quipu/platform/data-directory/disk-usage";
import type { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import { healthOf } from "../admin/node-health.ts";
import type { ServerStatistics } from "../resp/base/statistics.ts";
import type { Users } from "../users/users.ts";
import type { DecisionCounts } from "./decision-counts.ts";
import { families, type Family, type MetricDescription, type Rows } from "./families.ts";

/** The totals that CONFIG RESETSTAT sets back to 0. Prometheus treats that like a restart. */
type Total = "connectionsReceived" | "connectionsRefused" | "commands" | "inputBytes" | "outputBytes";

export interface ClientFigures {
  readonly resp: readonly {
    readonly connectionCount: number;
    readonly statistics: Pick<ServerStatistics, Total | "errorsByReason">;
  }[];
  readonly slots: Pick<ClientSlots, "http" | "respMax" | "unauthenticated">;
  readonly memory: Pick<ClientMemory, "evictions" | "bytesMax">;
  readonly users: Pick<Users, "loginsRefused">;
  /** The certificates by purpose: `clients`, `nodes` or `engine`. */
  readonly certificates: ReadonlyMap<string, Pick<CertificateFiles, "expiresAtMs">>;
  readonly peers: readonly Pick<PeerStatus, "name" | "queuedBytes" | "bytesSent" | "bytesReceived" | "framesDropped">[];
  /** The number of lost lines of the server's log output. */
  readonly linesLost: number;
}

/** The sources of the metrics. While one is undefined, its metrics have no samples. */
export interface Figures {
  status?: NodeStatus | undefined;
  clients?: ClientFigures | undefined;
  disk?: DiskFigures | undefined;
  archive?: { readonly lagMs: number; readonly gaps: number; readonly status: ArchiveStatus | undefined } | undefined;
  webhook?: Readonly<Record<"waiting" | "delivered" | "failed" | "givenUp", number>> | undefined;
  /** The number of HTTP errors, by error code. */
  readonly httpErrors: Map<string, number>;
  readonly decisions: DecisionCounts;
}

type Families = readonly Family<Figures>[];

/** Defines metrics without labels. */
function of<Item>(item: (figures: Figures) => Item | null | undefined, rows: Rows<Item>): Families {
  return families(
    (figures: Figures) => [item(figures)].filter((each) => each !== undefined && each !== null),
    {},
    rows,
  );
}

/** Defines metrics with a sample for each item, and the given labels. */
const each: <Item>(...parts: Parameters<typeof families<Figures, Item>>) => Families = families;

const ofShards = (rows: Rows<ShardStatus>): Families => each((f) => f.status?.shards, { shard: (s) => s.shard }, rows);
const seconds = (ms: number | string | null | undefined): number | undefined =>
  ms === null || ms === undefined ? undefined : Number(ms) / 1000;
const voters = ({ nodes }: ClusterStatus): ClusterStatus["nodes"] => nodes.filter((n) => n.membership === "voter");
const total =
  (field: Total) =>
  (c: ClientFigures): number =>
    c.resp.reduce((sum, r) => sum + r.statistics[field], 0);

const node: Families = [
  ...each(
    (f) => f.status && [f.status],
    { version: (s) => s.version },
    { quipu_build_info: ["Always 1. The label has the version.", () => 1] },
  ),
  ...of((f) => f.status, {
    quipu_node_ready: ["1 while the node accepts requests.", (s) => s.ready],
    quipu_node_accepts_changes: [
      "1 while the node accepts writes. If 0, see quipu status.",
      (s) => healthOf(s).acceptsChanges,
    ],
    quipu_node_sick: [
      "1 while the node's disk hangs, or its disk, process or network is far slower than its peers'.",
      (s) => s.cluster?.nodes.some(({ name, sickness }) => name === s.cluster?.name && sickness !== undefined),
    ],
    quipu_node_evacuated: [
      "1 while the node has handed off its shards because its disk or memory is full.",
      (s) =>
        s.cluster?.nodes.some(({ name, shortage }) => name === s.cluster?.name && shortage?.effect === "droppedOut"),
    ],
    quipu_node_overloaded: ["1 while the node rejects writes because of a limit or a full disk.", (s) => s.overloaded],
    quipu_node_incarnation: ["Number of starts on this data directory.", (s) => s.incarnation],
    quipu_settings_warnings: [
      "Cluster settings that this node disagrees with or was started without. See quipu status.",
      (s) => s.settings?.warnings.length,
    ],
    quipu_standby_lag_seconds: [
      "Upper bound on this standby's lag behind the primary. Only with --standby-of.",
      (s) => seconds(s.follows?.lagMs),
    ],
  }),
  ...of((f) => f.clients, {
    quipu_logger_dropped_lines_total: [
      "Server log lines dropped because of a slow reader or a full disk.",
      (c) => c.linesLost,
    ],
  }),
  ...each(
    (f) => f.status?.capacity,
    { resource: (c) => c.resource },
    {
      quipu_capacity_used_bytes: ["Memory used by the node, and space used on its file system.", (c) => c.usedBytes],
      quipu_capacity_limit_bytes: ["Memory or disk usage at which new keys are rejected.", (c) => c.limitBytes],
      quipu_capacity_full_in_seconds: [
        "Time until that limit at the last hour's growth rate; 0 if reached, +Inf without growth.",
        (c) => c.fullInSeconds ?? Infinity,
      ],
    },
  ),
  ...each(
    (f) => f.status?.controllers,
    { controller: (c) => c.name },
    {
      quipu_controller_failures_total: [
        "Background task failures. A few are normal during elections and restarts.",
        (c) => c.failures,
      ],
      quipu_controller_failing_seconds: [
        "How long background work has been failing. 0 if healthy.",
        (c) => seconds(c.failingMs),
      ],
    },
  ),
];

const cluster: Families = [
  ...each(
    ({ status }) => {
      const own = status?.cluster?.nodes.find(({ name }) => name === status.cluster?.name);
      return status?.cluster?.shards.map(({ shard }) => ({ shard, isStalled: own?.stalledShards?.includes(shard) }));
    },
    { shard: (s) => s.shard },
    {
      quipu_shard_stalled: [
        "1 while a write to the shard has been waiting on this node for 3 s or more.",
        (s) => s.isStalled === true,
      ],
    },
  ),
  ...each(
    ({ status }) =>
      status?.cluster?.shards.map((s) => ({ ...s, self: status.cluster?.name, datastore: status.cluster?.datastore })),
    { shard: (s) => s.shard },
    {
      quipu_shard_has_leader: [
        "1 while this node knows the shard's leader. Without one, writes wait.",
        (s) => s.leader !== null,
      ],
      quipu_shard_is_leader: ["1 while this node leads the shard.", (s) => s.leader === s.self],
      quipu_shard_term: [
        "The shard's election term. Absent in a datastore.",
        (s) => (s.datastore === undefined ? s.term : undefined),
      ],
      quipu_state_divergences_total: [
        "Times this replica diverged from the majority, which indicates a fault.",
        (s) => s.divergences,
      ],
      quipu_state_disputed: [
        "1 while replicas of the shard differ and no majority decides which is correct.",
        (s) => s.disputed,
      ],
    },
  ),
  ...each(
    (f) => f.status?.cluster?.shards.flatMap(({ shard, followers }) => followers.map((n) => ({ shard, ...n }))),
    { shard: (n) => n.shard, node: (n) => n.name },
    {
      quipu_follower_lag_records: [
        "Log records that the node has not confirmed. Reported by the shard's leader.",
        (n) => n.lag,
      ],
    },
  ),
  ...of(({ status }) => (status?.cluster?.datastore === undefined ? status?.cluster : undefined), {
    quipu_voters: ["Voting nodes. Absent in a datastore.", (c) => voters(c).length],
    quipu_voters_reachable: [
      "Voters reachable from this node, including itself. Writes need a majority of all voters.",
      (c) => voters(c).filter((n) => n.isReachable).length,
    ],
  }),
  ...of((f) => f.status?.cluster, {
    quipu_nodes: ["Nodes in the cluster.", (c) => c.nodes.length],
    quipu_nodes_wanted: [
      "Desired node count while autoscaling is on. The same on every node.",
      (c) => c.planning.autoscale?.wanted,
    ],
    quipu_planner_paused: ["1 while the planner is paused.", (c) => c.planning.isPaused],
    quipu_planner_warnings: [
      "Goals that the planner cannot fully meet. See quipu shards.",
      (c) => c.planning.remarks.length,
    ],
  }),
  ...each(
    ({ status }) => status?.cluster?.nodes.filter((n) => n.name !== status.cluster?.name),
    { node: (n) => n.name },
    {
      quipu_peer_reachable: ["1 while the peer is reachable.", (n) => n.isReachable],
      quipu_peer_suspected: [
        "1 while the peer is suspected and about to be evicted. Only in a datastore.",
        (n) => (n.membership === "member" ? n.isSuspected === true : undefined),
      ],
      quipu_peer_relayed: ["1 while traffic to the peer is relayed through a third node.", (n) => n.through !== null],
      quipu_peer_round_trip_seconds: ["Heartbeat round-trip time to the peer.", (n) => seconds(n.roundTripMs)],
    },
  ),
  ...each(
    (f) => f.clients?.peers,
    { node: (p) => p.name },
    {
      quipu_peer_queued_bytes: ["Bytes queued for the peer.", (p) => p.queuedBytes],
      quipu_peer_sent_bytes_total: ["Bytes sent to the peer.", (p) => p.bytesSent],
      quipu_peer_received_bytes_total: ["Bytes received from the peer.", (p) => p.bytesReceived],
      quipu_peer_dropped_messages_total: [
        "Messages to the peer dropped because the queue was full.",
        (p) => p.framesDropped,
      ],
    },
  ),
];

const counters: Families = ofShards({
  quipu_entries: ["Stored keys, plus the fields, members and index pages of hashes and sets.", (s) => s.keys],
  quipu_keys_with_expiry: ["Live counters with an expiry.", (s) => s.keysWithExpiry],
  quipu_keys_expired_total: ["Counters removed by expiry.", (s) => s.expiredKeys],
  quipu_sessions: ["Live SDK sessions.", (s) => s.sessions],
  quipu_idempotency_keys: ["Idempotency keys whose replies are kept for retries.", (s) => s.idempotencyEntries],
  quipu_open_holds: ["Open holds. One over several shards counts on the shard of its ID.", (s) => s.openHolds],
  quipu_locks: ["Locks held or awaited.", (s) => s.locks],
});

const plans: Families = [
  ...each(
    (f) => f.decisions.byPlan(),
    { prefix: (d) => d.prefix, plan: (d) => d.plan, command: (d) => d.command, verdict: (d) => d.verdict },
    {
      quipu_decisions_total: [
        "Admissions and reports that this node answered, by verdict: ALLOWED, WAIT, PAY or NEVER.",
        (d) => d.count,
      ],
    },
  ),
  ...each(
    (f) => f.decisions.byLimit(),
    {
      prefix: (d) => d.prefix,
      plan: (d) => d.plan,
      limit: (d) => d.limit,
      verdict: (d) => d.verdict,
      enforced: (d) => String(d.isEnforced),
    },
    {
      quipu_limit_refusals_total: [
        "Decisions that a limit refused or, if it is not enforced, admissions that it would have refused.",
        (d) => d.count,
      ],
    },
  ),
];

const log: Families = [
  ...ofShards({
    quipu_queued_commands: ["Commands queued for the log.", (s) => s.queuedCommands],
    quipu_queued_bytes: ["Bytes queued for the log.", (s) => s.queuedBytes],
    quipu_applied_position: ["Last applied log record.", (s) => Number(s.appliedPosition)],
    quipu_log_tail_position: ["First unwritten log position.", (s) => Number(s.tailPosition)],
    quipu_records_applied_total: ["Log records applied since startup.", (s) => s.recordsApplied],
    quipu_log_time_seconds: ["Log time, which governs expiry, as Unix time.", (s) => seconds(s.logTimeMs)],
    quipu_clock_offset_seconds: [
      "This machine's clock minus log time. Negative if the clock is behind.",
      (s) => seconds(s.clockOffsetMs),
    ],
    quipu_shard_stopped: ["1 while this replica is stopped by a bug or damaged file.", (s) => s.isStopped],
    quipu_apply_failures_total: ["Times a bug or damaged file stopped this replica.", (s) => s.applyFailures],
    quipu_engine_switches_total: ["Engine switches since startup.", (s) => s.engineSwitches],
  }),
  ...each(
    (f) => f.status?.shards,
    { shard: (s) => s.shard, engine: (s) => s.chain.at(-1)?.engine ?? "none" },
    {
      quipu_log_engine_info: ["Always 1. The label has the shard's log engine.", () => 1],
    },
  ),
];

const disk: Families = [
  ...of((f) => f.disk, {
    quipu_disk_size_bytes: ["Size of the data directory's file system.", (d) => d.sizeBytes],
    quipu_disk_free_bytes: ["Free space on the data directory's file system.", (d) => d.freeBytes],
  }),
  ...each(
    (f) => Object.entries(f.disk?.usedBytes ?? {}),
    { part: ([part]) => part },
    {
      quipu_disk_used_bytes: ["Data directory size by part: wal, store and other.", ([, bytes]) => bytes],
    },
  ),
  ...of((f) => f.status?.scrub, {
    quipu_scrubbed_bytes_total: ["Bytes read by background integrity checks.", (s) => s.bytesRead],
    quipu_damaged_files: ["Damaged files and datastore checkpoints awaiting repair.", (s) => s.damagedFiles],
    quipu_repaired_files_total: ["Damaged files repaired since startup.", (s) => s.filesRepaired],
  }),
  ...ofShards({
    quipu_checkpoints_total: ["Checkpoints written since startup.", (s) => s.checkpoints],
    quipu_checkpointed_position: [
      "Last checkpointed log record. A restart replays later ones.",
      (s) => Number(s.checkpointedPosition),
    ],
    quipu_last_checkpoint_timestamp_seconds: [
      "Unix time of the last checkpoint. An idle server writes none.",
      (s) => seconds(s.checkpointedAtMs),
    ],
    quipu_dirty_entries: ["Entries changed since the last checkpoint.", (s) => s.dirtyEntries],
    quipu_checkpoint_longest_slice_seconds: [
      "Longest time a checkpoint blocked the event loop.",
      (s) => seconds(s.longestCheckpointSliceMs),
    ],
  }),
];

const archive: Families = of((f) => f.archive, {
  quipu_archive_lag_seconds: [
    "Seconds of changes that losing all disks would cost. Normally below 10.",
    (a) => seconds(a.lagMs),
  ],
  quipu_archive_restorable_timestamp_seconds: [
    "Latest restorable time, as last read from the archive.",
    (a) => seconds(a.status?.restorableUntilMs),
  ],
  quipu_backup_last_timestamp_seconds: [
    "Start time of this cluster's newest backup in the archive location.",
    (a) => seconds(a.status?.lastBackupMs),
  ],
  quipu_archive_gaps_total: [
    "Archive gaps from long outages or running without --archive. Each triggers a new backup.",
    (a) => a.gaps,
  ],
});

const webhook: Families = [
  ...of((f) => f.webhook, {
    quipu_webhook_pending_warnings: [
      "Undelivered warnings on shards that this node leads. Normally 0.",
      (w) => w.waiting,
    ],
    quipu_webhook_dropped_warnings_total: [
      "Warnings that the receiver did not accept within three days.",
      (w) => w.givenUp,
    ],
  }),
  ...each(
    (f) => (["delivered", "failed"] as const).map((result) => ({ result, count: f.webhook?.[result] })),
    { result: (a) => a.result },
    {
      quipu_webhook_attempts_total: ["Delivery attempts by result: delivered or failed.", (a) => a.count],
    },
  ),
];

export function errorsOf({
  clients,
  httpErrors,
}: Figures): readonly { protocol: string; reason: string; count: number }[] {
  const resp = clients?.resp.map(({ statistics }) => ["resp", statistics.errorsByReason] as const) ?? [];
  return [...resp, ["http", httpErrors] as const].flatMap(([protocol, errors]) =>
    [...errors].map(([reason, count]) => ({ protocol, reason, count })),
  );
}

const clients: Families = [
  ...of((f) => f.clients, {
    quipu_resp_connections: [
      "Open Redis protocol connections.",
      (c) => c.resp.reduce((sum, r) => sum + r.connectionCount, 0),
    ],
    quipu_resp_connections_limit: [
      "Redis protocol connection limit: --max-clients minus HTTP connections.",
      (c) => c.slots.respMax,
    ],
    quipu_http_connections: ["Open HTTP connections.", (c) => c.slots.http],
    quipu_resp_connections_received_total: ["Connections accepted.", total("connectionsReceived")],
    quipu_resp_connections_rejected_total: ["Connections rejected at the limit.", total("connectionsRefused")],
    quipu_resp_commands_total: ["Commands read.", total("commands")],
    quipu_resp_input_bytes_total: ["Bytes read.", total("inputBytes")],
    quipu_resp_output_bytes_total: ["Bytes written.", total("outputBytes")],
    quipu_login_failures_total: ["Failed logins across all protocols.", (c) => c.users.loginsRefused],
    quipu_unauthenticated_closed_total: [
      "Unauthenticated connections closed after a timeout or to make room.",
      (c) => c.slots.unauthenticated.closed,
    ],
    quipu_clients_evicted_total: ["Clients disconnected at the client memory limit.", (c) => c.memory.evictions],
  }),
  ...each(
    errorsOf,
    { protocol: (e) => e.protocol, code: (e) => e.reason },
    {
      quipu_errors_total: [
        "Errors returned to clients, by error code or, without one, the reply's first word.",
        (e) => e.count,
      ],
    },
  ),
  ...each(
    (f) => [...(f.clients?.certificates ?? [])],
    { use: ([use]) => use },
    {
      quipu_certificate_expiry_timestamp_seconds: [
        "Certificate expiry as Unix time, by use: clients, nodes or datastore.",
        ([, files]) => seconds(files.expiresAtMs),
      ],
    },
  ),
];

/** The metrics that are read when Prometheus asks, by their section in the reference. */
export const metricTable: Readonly<Record<string, Families>> = {
  node,
  cluster,
  counters,
  plans,
  log,
  disk,
  archive,
  webhook,
  clients,
};

/** The metrics that `Metrics` records for each event. */
export const recordedMetrics: Readonly<Record<"stages" | "syncs" | "requests" | "requestSeconds", MetricDescription>> =
  {
    stages: {
      name: "quipu_write_stage_duration_seconds",
      help: "Time spent in each write stage: queue, commit, apply, reply.",
      type: "histogram",
      labelNames: ["stage"],
    },
    syncs: {
      name: "quipu_disk_wal_fsync_duration_seconds",
      help: "Duration of write-ahead log fdatasync calls.",
      type: "histogram",
      labelNames: [],
    },
    requests: {
      name: "quipu_http_requests_total",
      help: "HTTP requests served, by route pattern.",
      type: "counter",
      labelNames: ["method", "route", "status"],
    },
    requestSeconds: {
      name: "quipu_http_request_duration_seconds",
      help: "HTTP request duration.",
      type: "histogram",
      labelNames: ["method", "route"],
    },
  };
