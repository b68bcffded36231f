/** Commands about the server: INFO, TIME, ROLE, FLUSHDB, FLUSHALL, WAIT. */
import { release, totalmem, type } from "node:os";
import { cpuUsage, memoryUsage, pid, resourceUsage } from "node:process";
import { machinesOf, presentMsOf, summariesOf } from "@quipu/shard";
import type { DatabaseStatistics } from "@quipu/state";
import {
  type CommandArguments,
  formatStatus,
  int64At,
  integerAt,
  keywordAt,
  type Plan,
  Refusal,
  syntaxError,
} from "@quipu/state/redis";
import { namesFrom } from "../base/command-arguments.ts";
import type { CommandEntry, ServerServices } from "../base/connection-interface.ts";
import { commandRows, container } from "../base/command-rows.ts";
import type { ConnectionContext } from "../base/plan.ts";
import { compatibleRedisVersion } from "../base/redis-version.ts";
import { writeTree } from "../base/reply-tree.ts";

/** Plans FLUSHDB or FLUSHALL. If flushing is not allowed, it replies NOPERM, as Redis does for a forbidden command. */
function planFlush(command: "flushdb" | "flushall") {
  return (args: CommandArguments, { database, isFlushAllowed }: ConnectionContext): Plan => {
    if (args.length > 2) throw syntaxError();
    if (args.length === 2 && keywordAt(args, 1) !== "ASYNC" && keywordAt(args, 1) !== "SYNC") throw syntaxError();
    if (!isFlushAllowed) {
      throw new Refusal(
        `NOPERM ${command.toUpperCase()} is disabled; start the server with --allow-flush to enable it`,
      );
    }
    return { operation: { type: "flush", database: command === "flushdb" ? database : null }, format: formatStatus };
  };
}

export const serverCommands: readonly CommandEntry[] = commandRows({ group: "server" }, [
  container({ name: "module", group: "server", since: "4.0.0", summary: "Inspect modules (there are none)" }, [
    {
      name: "module|list",
      arity: 2,
      flags: ["admin", "noscript"],
      group: "server",
      since: "4.0.0",
      summary: "Return an empty list",
      complexity: "O(1)",
      action: { type: "local", run: (_, __, reply) => reply.arrayHeader(0) },
    },
  ]),
  {
    name: "info",
    syntax: "[section [section ...]]",
    flags: ["loading", "stale"],
    categories: ["dangerous"],
    since: "1.0.0",
    summary: "Get server information and statistics",
    run(connection, args, reply) {
      const sections = namesFrom(args, 1).map((name) => name.toLowerCase());
      reply.verbatim(infoText(connection.server, sections));
    },
  },
  {
    name: "time",
    flags: ["loading", "stale", "fast"],
    since: "2.6.0",
    summary: "Return the server time",
    run({ server }, _, reply) {
      // The time by which keys expire. A client that adds to it for EXPIREAT gets the right result, even if the
      // machine's clock is wrong.
      const nowMs = presentMsOf(server.replica) || Math.floor(server.clock.wallMs()); // presentMsOf returns 0 while the log is still being read.
      // Clients use the time as a unique member, so the microseconds count the calls of a millisecond.
      const firstUs = nowMs * 1000;
      server.lastTimeUs = Math.min(Math.max(firstUs, server.lastTimeUs + 1), firstUs + 999);
      writeTree(reply, [String(Math.floor(nowMs / 1000)), String(server.lastTimeUs % 1e6)]);
    },
  },
  {
    name: "flushdb",
    syntax: "[ASYNC | SYNC]",
    flags: ["write"],
    categories: ["keyspace", "dangerous"],
    since: "1.0.0",
    summary: "Delete all keys in the selected database",
    complexity: "O(N) where N is the number of keys in the database",
    action: { type: "state", plan: planFlush("flushdb") },
  },
  {
    name: "flushall",
    syntax: "[ASYNC | SYNC]",
    flags: ["write"],
    categories: ["keyspace", "dangerous"],
    since: "1.0.0",
    summary: "Delete all keys in all databases",
    complexity: "O(N) where N is the number of keys",
    action: { type: "state", plan: planFlush("flushall") },
  },
  {
    name: "role",
    flags: ["noscript", "loading", "stale", "fast"],
    categories: ["admin"],
    since: "2.8.12",
    summary: "Return master, because every node accepts every command",
    // The format of Redis: the role, the offset in the replication stream, the replicas.
    run: (_, __, reply) => writeTree(reply, ["master", 0, []]),
  },
  {
    name: "wait",
    syntax: "numreplicas timeout",
    flags: ["noscript"],
    group: "generic",
    categories: ["connection"],
    since: "3.0.0",
    summary: "Count the replicas that acknowledged this connection's writes",
    action: {
      type: "local",
      // Replies come only after their changes are durable. So when all earlier commands have their replies, there is
      // nothing to wait for.
      isBarrier: true,
      run(_, args, reply) {
        int64At(args, 1);
        const timeoutMs = integerAt(args, 2, "ERR timeout is not an integer or out of range");
        if (timeoutMs < 0) throw new Refusal("ERR timeout is negative");
        reply.integer(0);
      },
    },
  },
]);

// The fields of each section of INFO: those that clients or monitoring tools read, if Quipu has a true value for them.
// For features that Quipu does not have (eviction, Redis replicas), the value is 0, as in a
// Redis that does not use them.

type Fields = Readonly<Record<string, string | number>>;

const infoSections: Readonly<Record<string, (server: ServerServices) => Fields>> = {
  Server: server,
  Clients: clients,
  Memory: memory,
  Persistence: persistence,
  Stats: stats,
  Replication: replication,
  CPU: cpu,
  Modules: () => ({}),
  Commandstats: commandStatistics,
  Errorstats: errorStatistics,
  Latencystats: latencyStatistics,
  Cluster: ({ cluster }) => ({ cluster_enabled: cluster === undefined ? 0 : 1 }),
  Keyspace: keyspace,
};

/** Sections that are only included if asked for by name, or with `all`. */
const rarelyAsked: readonly string[] = ["Commandstats", "Latencystats"];

function server(server: ServerServices): Fields {
  const uptimeSeconds = Math.floor((server.clock.monotonicMs() - server.startedAtMs) / 1000);
  return {
    redis_version: compatibleRedisVersion,
    quipu_version: server.version,
    redis_mode: server.cluster === undefined ? "standalone" : "cluster",
    os: `${type()} ${release()}`,
    arch_bits: 64,
    process_id: pid,
    run_id: server.runId,
    tcp_port: server.port,
    server_time_usec: Math.floor(server.clock.wallMs() * 1000),
    uptime_in_seconds: uptimeSeconds,
    uptime_in_days: Math.floor(uptimeSeconds / 86_400),
    io_threads_active: 0,
  };
}

function clients(server: ServerServices): Fields {
  let inputBytes = 0;
  let outputBytes = 0;
  for (const { buffers } of server.connections()) {
    inputBytes = Math.max(inputBytes, buffers.input);
    outputBytes = Math.max(outputBytes, buffers.reply + buffers.unsent);
  }
  return {
    connected_clients: server.connectionCount,
    cluster_connections: 0,
    maxclients: server.slots.max,
    client_recent_max_input_buffer: inputBytes,
    client_recent_max_output_buffer: outputBytes,
    blocked_clients: 0,
    tracking_clients: 0,
    clients_in_timeout_table: 0,
  };
}

function memory({ replica }: ServerServices): Fields {
  const { rss, heapUsed, arrayBuffers } = memoryUsage();
  // A load allocates tables ahead, which take no memory until they are used.
  const used = Math.min(rss, heapUsed + arrayBuffers);
  // The operating system only reports the peak of the resident set.
  const peak = Math.max(resourceUsage().maxRSS * 1024, used);
  const total = totalmem();
  return {
    used_memory: used,
    used_memory_human: humanBytes(used),
    used_memory_rss: rss,
    used_memory_rss_human: humanBytes(rss),
    used_memory_peak: peak,
    used_memory_peak_human: humanBytes(peak),
    used_memory_peak_perc: `${((used / peak) * 100).toFixed(2)}%`,
    total_system_memory: total,
    total_system_memory_human: humanBytes(total),
    used_memory_lua: 0,
    number_of_cached_scripts: Math.max(0, ...machinesOf(replica).map(({ scriptCount }) => scriptCount)),
    maxmemory: 0,
    maxmemory_human: humanBytes(0),
    maxmemory_policy: "noeviction",
    mem_fragmentation_ratio: (rss / used).toFixed(2),
    mem_fragmentation_bytes: rss - used,
    mem_allocator: "v8",
    active_defrag_running: 0,
    lazyfree_pending_objects: 0,
  };
}

const units = ["B", "K", "M", "G", "T"] as const;

/** Formats a size as Redis does: `512B`, `1.13M`. */
function humanBytes(bytes: number): string {
  const power = bytes < 1 ? 0 : Math.min(Math.floor(Math.log2(bytes) / 10), units.length - 1);
  return power === 0 ? `${bytes}B` : `${(bytes / 1024 ** power).toFixed(2)}${units[power]}`;
}

/** The sum over all shards. */
function sumOf<Part>(parts: readonly Part[], numberOf: (part: Part) => number): number {
  return parts.reduce((sum, part) => sum + numberOf(part), 0);
}

/** The section Persistence. Every acknowledged change is durable; `aof_` is Redis' term for a log of commands. */
function persistence({ replica, loading }: ServerServices): Fields {
  const machines = machinesOf(replica);
  return {
    // ioredis tries again after this many seconds.
    ...(loading === undefined ? { loading: 0 } : { loading: 1, loading_eta_seconds: 1 }),
    async_loading: 0,
    rdb_changes_since_last_save: sumOf(machines, ({ dirtyCount }) => dirtyCount),
    rdb_bgsave_in_progress: 0,
    rdb_last_bgsave_status: "ok",
    aof_enabled: 1,
    aof_rewrite_in_progress: 0,
    aof_rewrite_scheduled: 0,
    aof_last_bgrewrite_status: "ok",
    aof_last_write_status: "ok",
    quipu_applied_lsn: machines.map(({ appliedLsn }) => appliedLsn).join(","),
  };
}

function stats({ statistics, replica, subscribers, memory: { evictions } }: ServerServices): Fields {
  const machines = machinesOf(replica);
  const states = summariesOf(replica).map((shard) => shard.statistics);
  const rates = statistics.rates();
  return {
    total_connections_received: statistics.connectionsReceived,
    total_commands_processed: statistics.commands,
    instantaneous_ops_per_sec: Math.round(rates.commands),
    total_net_input_bytes: statistics.inputBytes,
    total_net_output_bytes: statistics.outputBytes,
    instantaneous_input_kbps: (rates.inputBytes / 1024).toFixed(2),
    instantaneous_output_kbps: (rates.outputBytes / 1024).toFixed(2),
    rejected_connections: statistics.connectionsRefused,
    client_output_buffer_limit_disconnections: statistics.slowReadersDisconnected,
    expired_keys: sumOf(states, ({ expiredKeys }) => expiredKeys),
    evicted_keys: 0,
    evicted_clients: evictions,
    keyspace_hits: sumOf(machines, ({ lookups }) => lookups.hits),
    keyspace_misses: sumOf(machines, ({ lookups }) => lookups.misses),
    pubsub_channels: subscribers.nameCount("channel"),
    pubsub_patterns: subscribers.nameCount("pattern"),
    latest_fork_usec: 0,
    total_forks: 0,
    tracking_total_keys: 0,
    total_error_replies: statistics.errorReplies,
    quipu_overload_waits: statistics.overloadWaits,
    quipu_sessions: sumOf(states, ({ sessions }) => sessions),
    quipu_idempotency_keys: sumOf(states, ({ idempotencyEntries }) => idempotencyEntries),
  };
}

/**
 * The section Replication. For Redis clients, each node is a master, because it accepts every command. Q.CLUSTER and
 * `quipu status` show the nodes of a cluster.
 */
function replication({ runId }: ServerServices): Fields {
  return {
    role: "master",
    connected_slaves: 0,
    master_failover_state: "no-failover",
    master_replid: runId,
    master_replid2: "0".repeat(runId.length),
    master_repl_offset: 0,
    second_repl_offset: -1,
    repl_backlog_active: 0,
    repl_backlog_size: 0,
    repl_backlog_first_byte_offset: 0,
    repl_backlog_histlen: 0,
  };
}

function cpu(): Fields {
  const { user, system } = cpuUsage();
  return {
    used_cpu_sys: (system / 1e6).toFixed(6),
    used_cpu_user: (user / 1e6).toFixed(6),
    used_cpu_sys_children: (0).toFixed(6),
    used_cpu_user_children: (0).toFixed(6),
  };
}

function commandStatistics({ statistics }: ServerServices): Fields {
  return Object.fromEntries(
    statistics.byCommand.used().map(({ name, calls, microseconds, rejected, failed }) => {
      const perCall = (microseconds / Math.max(calls, 1)).toFixed(2);
      const usage = `calls=${calls},usec=${Math.round(microseconds)},usec_per_call=${perCall}`;
      return [`cmdstat_${name}`, `${usage},rejected_calls=${rejected},failed_calls=${failed}`];
    }),
  );
}

function errorStatistics({ statistics }: ServerServices): Fields {
  return Object.fromEntries(
    [...statistics.errorsByWord].map(([word, count]) => [`errorstat_${word}`, `count=${count}`]),
  );
}

function latencyStatistics({ statistics }: ServerServices): Fields {
  return Object.fromEntries(
    statistics.byCommand
      .used()
      .filter(({ calls }) => calls > 0)
      .map((row) => {
        const percentiles = [50, 99, 99.9].map((percent) => `p${percent}=${row.percentile(percent).toFixed(3)}`);
        return [`latency_percentiles_usec_${row.name}`, percentiles.join(",")];
      }),
  );
}

function keyspace({ replica }: ServerServices): Fields {
  const databases = new Map<number, DatabaseStatistics[]>();
  for (const shard of summariesOf(replica)) {
    for (const part of shard.databases) databases.set(part.database, [...(databases.get(part.database) ?? []), part]);
  }
  const nowMs = replica.stampNowMs();
  const lines = [...databases].map(([database, parts]) => {
    const expires = sumOf(parts, ({ keysWithExpiry }) => keysWithExpiry);
    const expiryMs = sumOf(parts, (part) => (part.meanExpiryMs * part.keysWithExpiry) / Math.max(expires, 1));
    const averageMs = expires === 0 ? 0 : Math.max(0, Math.round(expiryMs - nowMs));
    return [
      `db${database}`,
      `keys=${sumOf(parts, ({ keys }) => keys)},expires=${expires},avg_ttl=${averageMs}`,
    ] as const;
  });
  return Object.fromEntries(lines.sort(([left], [right]) => Number(left.slice(2)) - Number(right.slice(2))));
}

/**
 * Returns the text of the sections `names`, which must be in lower case. No name, or `default`, selects all sections
 * except those about single commands. `all` and `everything` select every section.
 */
function infoText(server: ServerServices, names: readonly string[]): string {
  const isEverything = names.includes("all") || names.includes("everything");
  const isDefault = names.length === 0 || names.includes("default");
  return Object.entries(infoSections)
    .filter(
      ([name]) => isEverything || names.includes(name.toLowerCase()) || (isDefault && !rarelyAsked.includes(name)),
    )
    .map(([name, fields]) => section(name, Object.entries(fields(server))))
    .join("\r\n");
}

function section(name: string, fields: readonly (readonly [name: string, value: string | number])[]): string {
  return `# ${name}\r\n${fields.map(([field, value]) => `${field}:${value}\r\n`).join("")}`;
}
