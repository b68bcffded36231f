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
    { quipu_build_info: ["The version, as a label; the value is 1.", () => 1] },
  ),
  ...of((f) => f.status, {
    quipu_node_ready: ["1 while the node accepts requests.", (s) => s.ready],
    quipu_node_accepts_changes: [
      "1 while the node accepts changes. 0: quipu status says why.",
      (s) => healthOf(s).acceptsChanges,
    ],
    quipu_node_sick: [
      "1 while the node's disk hangs, or its disk, process or network is far slower than those of the other nodes.",
      (s) => s.cluster?.nodes.some(({ name, sickness }) => name === s.cluster?.name && sickness !== undefined),
    ],
    quipu_node_evacuated: [
      "1 while the node has left its shards to the others, because its disk or its memory is full.",
      (s) =>
        s.cluster?.nodes.some(({ name, shortage }) => name === s.cluster?.name && shortage?.effect === "droppedOut"),
    ],
    quipu_node_overloaded: [
      "1 while the node refuses changes because a limit is reached, or the disk is full.",
      (s) => s.overloaded,
    ],
    quipu_node_incarnation: ["Number of times that this node has started on its data.", (s) => s.incarnation],
    quipu_settings_warnings: [
      "Settings of the cluster with which this node disagrees, or that a start has left off. quipu status names them.",
      (s) => s.settings?.warnings.length,
    ],
    quipu_standby_lag_seconds: [
      "Only with --standby-of: the longest time by which this standby may be behind the primary cluster.",
      (s) => seconds(s.follows?.lagMs),
    ],
  }),
  ...of((f) => f.clients, {
    quipu_logger_dropped_lines_total: [
      "Lines of the server's own log that were lost, because their reader was too slow or the disk was full.",
      (c) => c.linesLost,
    ],
  }),
  ...each(
    (f) => f.status?.capacity,
    { resource: (c) => c.resource },
    {
      quipu_capacity_used_bytes: ["Memory that the node uses, and used space of its file system.", (c) => c.usedBytes],
      quipu_capacity_limit_bytes: ["Use of memory or disk at which new keys are refused.", (c) => c.limitBytes],
      quipu_capacity_full_in_seconds: [
        "Time until that limit at the growth of the last hour; 0 if it is reached, +Inf without growth.",
        (c) => c.fullInSeconds ?? Infinity,
      ],
    },
  ),
  ...each(
    (f) => f.status?.controllers,
    { controller: (c) => c.name },
    {
      quipu_controller_failures_total: [
        "Failures of background work. A few are normal during elections and restarts.",
        (c) => c.failures,
      ],
      quipu_controller_failing_seconds: [
        "The time for which background work has been failing. 0 if it works.",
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
        "1 while a change to the shard has been waiting on this node for 3 s or more.",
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
        "1 while this node knows the leader of the shard's log. Without a leader, changes wait.",
        (s) => s.leader !== null,
      ],
      quipu_shard_is_leader: ["1 while this node leads the log of the shard.", (s) => s.leader === s.self],
      quipu_shard_term: [
        "Term of the shard's log. Each election raises it. Absent in a datastore.",
        (s) => (s.datastore === undefined ? s.term : undefined),
      ],
      quipu_state_divergences_total: [
        "Times that this node's state of the shard was found to differ from that of a majority, which is a fault.",
        (s) => s.divergences,
      ],
      quipu_state_disputed: [
        "1 while the states of two replicas of the shard differ and no majority decides which one is correct.",
        (s) => s.disputed,
      ],
    },
  ),
  ...each(
    (f) => f.status?.cluster?.shards.flatMap(({ shard, followers }) => followers.map((n) => ({ shard, ...n }))),
    { shard: (n) => n.shard, node: (n) => n.name },
    {
      quipu_follower_lag_records: [
        "Log records of the shard that the node has not confirmed yet, reported only by the shard's leader.",
        (n) => n.lag,
      ],
    },
  ),
  ...of(({ status }) => (status?.cluster?.datastore === undefined ? status?.cluster : undefined), {
    quipu_voters: ["Nodes that vote. Absent in a datastore.", (c) => voters(c).length],
    quipu_voters_reachable: [
      "Nodes that vote and that this node reaches, itself included. Changes need more than half of them.",
      (c) => voters(c).filter((n) => n.isReachable).length,
    ],
  }),
  ...of((f) => f.status?.cluster, {
    quipu_nodes: ["Nodes that belong to the cluster.", (c) => c.nodes.length],
    quipu_nodes_wanted: [
      "Nodes that the cluster should have, if quipu cluster autoscale was used. All nodes of the cluster report the same number.",
      (c) => c.planning.autoscale?.wanted,
    ],
    quipu_planner_paused: ["1 after quipu cluster planner off: no shard moves by itself.", (c) => c.planning.isPaused],
    quipu_planner_warnings: [
      "Things that the planner cannot do, or not as well as asked for. quipu shards shows them.",
      (c) => c.planning.remarks.length,
    ],
  }),
  ...each(
    ({ status }) => status?.cluster?.nodes.filter((n) => n.name !== status.cluster?.name),
    { node: (n) => n.name },
    {
      quipu_peer_reachable: ["1 while this node can reach the other node.", (n) => n.isReachable],
      quipu_peer_suspected: [
        "Only in a datastore: 1 while the other node is suspected, and about to be evicted.",
        (n) => (n.membership === "member" ? n.isSuspected === true : undefined),
      ],
      quipu_peer_relayed: [
        "1 while a third node relays between this node and the other one, because their connection is broken.",
        (n) => n.through !== null,
      ],
      quipu_peer_round_trip_seconds: [
        "Time that the other node took to answer a heartbeat.",
        (n) => seconds(n.roundTripMs),
      ],
    },
  ),
  ...each(
    (f) => f.clients?.peers,
    { node: (p) => p.name },
    {
      quipu_peer_queued_bytes: ["Bytes that wait to be sent to the other node.", (p) => p.queuedBytes],
      quipu_peer_sent_bytes_total: ["Bytes sent to the other node.", (p) => p.bytesSent],
      quipu_peer_received_bytes_total: ["Bytes received from the other node.", (p) => p.bytesReceived],
      quipu_peer_dropped_messages_total: [
        "Messages to the other node that were dropped because too many bytes waited.",
        (p) => p.framesDropped,
      ],
    },
  ),
];

const counters: Families = ofShards({
  quipu_entries: [
    "Stored entries: keys and, unlike in DBSIZE, the fields, members and index pages of hashes and sets.",
    (s) => s.keys,
  ],
  quipu_keys_with_expiry: ["Live counters that expire.", (s) => s.keysWithExpiry],
  quipu_keys_expired_total: ["Counters removed by expiry.", (s) => s.expiredKeys],
  quipu_sessions: ["Live sessions of SDK clients.", (s) => s.sessions],
  quipu_idempotency_keys: ["Open idempotency keys: replies that are kept for retries.", (s) => s.idempotencyEntries],
  quipu_open_holds: ["Open holds.", (s) => s.openHolds],
  quipu_locks: ["Locks that clients hold or wait for.", (s) => s.locks],
});

const log: Families = [
  ...ofShards({
    quipu_queued_commands: ["Commands that wait for the log.", (s) => s.queuedCommands],
    quipu_queued_bytes: ["Bytes that wait for the log.", (s) => s.queuedBytes],
    quipu_applied_position: ["Last log record in the state.", (s) => Number(s.appliedPosition)],
    quipu_log_tail_position: ["First unwritten position of the log.", (s) => Number(s.tailPosition)],
    quipu_records_applied_total: ["Log records applied since the start.", (s) => s.recordsApplied],
    quipu_log_time_seconds: ["The time by which keys expire, as Unix time.", (s) => seconds(s.logTimeMs)],
    quipu_clock_offset_seconds: [
      "This machine's clock less the time by which keys expire; negative: it is behind.",
      (s) => seconds(s.clockOffsetMs),
    ],
    quipu_shard_stopped: ["1 while a bug or a damaged file has stopped this replica.", (s) => s.isStopped],
    quipu_apply_failures_total: [
      "Times that a bug or a damaged file has stopped this replica.",
      (s) => s.applyFailures,
    ],
    quipu_engine_switches_total: [
      "Times that the log moved to another engine since the start.",
      (s) => s.engineSwitches,
    ],
  }),
  ...each(
    (f) => f.status?.shards,
    { shard: (s) => s.shard, engine: (s) => s.chain.at(-1)?.engine ?? "none" },
    {
      quipu_log_engine_info: ["What stores the log of the shard, as a label; the value is 1.", () => 1],
    },
  ),
];

const disk: Families = [
  ...of((f) => f.disk, {
    quipu_disk_size_bytes: ["Size of the file system with the data directory.", (d) => d.sizeBytes],
    quipu_disk_free_bytes: ["Free bytes of the file system with the data directory.", (d) => d.freeBytes],
  }),
  ...each(
    (f) => Object.entries(f.disk?.usedBytes ?? {}),
    { part: ([part]) => part },
    {
      quipu_disk_used_bytes: [
        "Bytes that the data directory takes: log (wal), state (store), and the rest (other).",
        ([, bytes]) => bytes,
      ],
    },
  ),
  ...of((f) => f.status?.scrub, {
    quipu_scrubbed_bytes_total: ["Bytes that were read in the background to find damage.", (s) => s.bytesRead],
    quipu_damaged_files: [
      "Files of this node, and checkpoints in a datastore, that are damaged and not repaired yet.",
      (s) => s.damagedFiles,
    ],
    quipu_repaired_files_total: ["Damaged files that were repaired since the start.", (s) => s.filesRepaired],
  }),
  ...ofShards({
    quipu_checkpoints_total: ["Checkpoints written since the start.", (s) => s.checkpoints],
    quipu_checkpointed_position: [
      "Last log record whose changes are in the state store. A restart replays the later ones.",
      (s) => Number(s.checkpointedPosition),
    ],
    quipu_last_checkpoint_timestamp_seconds: [
      "When the last checkpoint ended, as Unix time. A server without changes writes none.",
      (s) => seconds(s.checkpointedAtMs),
    ],
    quipu_dirty_entries: ["Entries changed since the last checkpoint.", (s) => s.dirtyEntries],
    quipu_checkpoint_longest_slice_seconds: [
      "Longest time that a checkpoint held the event loop.",
      (s) => seconds(s.longestCheckpointSliceMs),
    ],
  }),
];

const archive: Families = of((f) => f.archive, {
  quipu_archive_lag_seconds: [
    "Seconds of changes that would be lost if all disks were gone now. Normally below 10.",
    (a) => seconds(a.lagMs),
  ],
  quipu_archive_restorable_timestamp_seconds: [
    "The last moment that can be restored, as this node has read it from the archive.",
    (a) => seconds(a.status?.restorableUntilMs),
  ],
  quipu_backup_last_timestamp_seconds: [
    "When the newest backup of this cluster in the location of the archive began.",
    (a) => seconds(a.status?.lastBackupMs),
  ],
  quipu_archive_gaps_total: [
    "Gaps in the archive, because it was unreachable for too long, or the server ran without it. The server makes a new backup after each.",
    (a) => a.gaps,
  ],
});

const webhook: Families = [
  ...of((f) => f.webhook, {
    quipu_webhook_pending_warnings: [
      "Warnings of rules that are not delivered yet, on shards that this node leads. Normally 0.",
      (w) => w.waiting,
    ],
    quipu_webhook_dropped_warnings_total: ["Warnings that the receiver did not take in three days.", (w) => w.givenUp],
  }),
  ...each(
    (f) => (["delivered", "failed"] as const).map((result) => ({ result, count: f.webhook?.[result] })),
    { result: (a) => a.result },
    {
      quipu_webhook_attempts_total: ["Attempts to deliver a warning, by result: delivered, failed.", (a) => a.count],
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
      "Open connections of the Redis protocol.",
      (c) => c.resp.reduce((sum, r) => sum + r.connectionCount, 0),
    ],
    quipu_resp_connections_limit: [
      "Connections of the Redis protocol that may be open: --max-clients, less those of HTTP clients.",
      (c) => c.slots.respMax,
    ],
    quipu_http_connections: ["Open connections of HTTP clients.", (c) => c.slots.http],
    quipu_resp_connections_received_total: ["Connections accepted.", total("connectionsReceived")],
    quipu_resp_connections_rejected_total: ["Connections refused at the limit.", total("connectionsRefused")],
    quipu_resp_commands_total: ["Commands read.", total("commands")],
    quipu_resp_input_bytes_total: ["Bytes read.", total("inputBytes")],
    quipu_resp_output_bytes_total: ["Bytes written.", total("outputBytes")],
    quipu_login_failures_total: [
      "Logins with an unknown user or a wrong token, over all protocols.",
      (c) => c.users.loginsRefused,
    ],
    quipu_unauthenticated_closed_total: [
      "Connections that were closed because they did not log in in time, or to make room for others.",
      (c) => c.slots.unauthenticated.closed,
    ],
    quipu_clients_evicted_total: [
      "Clients disconnected because all clients together used too much memory.",
      (c) => c.memory.evictions,
    ],
  }),
  ...each(
    errorsOf,
    { protocol: (e) => e.protocol, code: (e) => e.reason },
    {
      quipu_errors_total: [
        "Errors that clients got, by code: the error code, or the first word of a reply that has none.",
        (e) => e.count,
      ],
    },
  ),
  ...each(
    (f) => [...(f.clients?.certificates ?? [])],
    { use: ([use]) => use },
    {
      quipu_certificate_expiry_timestamp_seconds: [
        "When the certificate ends, as Unix time, by use: clients, nodes (connections between them), datastore.",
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
      help: "Time that commands spent in each stage of a write: queue, commit, apply, reply.",
      type: "histogram",
      labelNames: ["stage"],
    },
    syncs: {
      name: "quipu_disk_wal_fsync_duration_seconds",
      help: "Time of one fdatasync of the write-ahead log.",
      type: "histogram",
      labelNames: [],
    },
    requests: {
      name: "quipu_http_requests_total",
      help: "HTTP requests answered, by route pattern.",
      type: "counter",
      labelNames: ["method", "route", "status"],
    },
    requestSeconds: {
      name: "quipu_http_request_duration_seconds",
      help: "Time to answer one HTTP request.",
      type: "histogram",
      labelNames: ["method", "route"],
    },
  };
