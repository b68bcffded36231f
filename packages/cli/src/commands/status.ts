/** `quipu status`: shows the health of a server. */
import type { ClusterStatus, NodeStatus } from "@quipu/cluster";
import { AlreadyReported } from "@quipu/platform/process/exit";
import { type Column, formatCount, formatPairs, formatTable } from "@quipu/platform/terminal/table";
import { Command } from "commander";
import { fetchStatus } from "quipudb/admin/endpoint";
import { healthOf, isArchiveBehind, nodesToSpare } from "quipudb/admin/node-health";
import { drainedLines, endpointOption, type NodeOptions, outputOption, printResult } from "./output.ts";

export function statusCommand(): Command {
  return new Command("status")
    .description("show server and cluster health")
    .addOption(endpointOption("HTTP address of the server"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
The first line summarizes health and says what to do about any problem. If
authentication is on, set QUIPU_TOKEN.

Exits with 1 if the server is unreachable, rejects some writes, or needs an
operator: for full memory or disk, damaged data, failing background work, or an
archive that is a minute behind.

Examples:
  quipu status --endpoint http://10.0.0.5:7380 --output json`,
    )
    .action(async (options: NodeOptions) => {
      const status = await fetchStatus(options.endpoint, process.env);
      const { sentence, acceptsChanges } = healthOf(status);
      printResult(options.output, status, () => `${sentence}\n\n${describe(status, options.endpoint)}`);
      const needsOperator = isArchiveBehind(status) || status.controllers?.some((each) => each.needsAttention) === true;
      if (!acceptsChanges || needsOperator) throw new AlreadyReported(sentence);
    });
}

function describe(status: NodeStatus, endpoint: string): string {
  const { resp, http, cluster: redisCluster } = status.endpoints;
  const { shards } = status;
  const [shard] = shards;
  const sum = (count: (each: NodeStatus["shards"][number]) => number): string =>
    formatCount(shards.reduce((total, each) => total + count(each), 0));
  const chain = status.chain.map(
    (link) => `${link.engine} from ${link.base}${link.end === null ? "" : ` to ${link.end}`}`,
  );
  const pairs: (readonly [string, string])[] = [
    ["node", `${status.node}, incarnation ${status.incarnation}, version ${status.version}`],
    ["state", status.overloaded ? "overloaded: rejecting writes" : status.ready ? "ready" : "not ready"],
    ["up", duration(status.uptimeSeconds)],
    ["RESP", `${resp.host}:${resp.port}`],
    ["HTTP", `${http.host}:${http.port}`],
    ["cluster port", `${redisCluster.host}:${redisCluster.port} (RESP for Redis Cluster clients)`],
  ];
  if (chain.length > 0) pairs.push(["log", chain.join(", ")]);
  const { waitingFor = null } = status;
  if (waitingFor !== null) pairs.push(["waiting for", waitingFor]);
  if (shard !== undefined) {
    const all = status.cluster?.shards.length ?? 0;
    const own = shards.length < all ? `this node's ${shards.length} of ${all}` : String(shards.length);
    const where = Math.max(shards.length, all) === 1 ? "" : `, in ${own} shards`;
    pairs.push(
      ["applied", `${shard.appliedPosition} (tail ${shard.tailPosition}, checkpoint ${shard.checkpointedPosition})`],
      ["log time", new Date(Number(shard.logTimeMs)).toISOString()],
      ["keys", `${sum(({ keys }) => keys)} (${sum(({ keysWithExpiry }) => keysWithExpiry)} expire)${where}`],
      ["sessions", formatCount(shard.sessions)],
      ["idempotency", `${sum(({ idempotencyEntries }) => idempotencyEntries)} entries`],
      [
        "waiting",
        `${sum(({ queuedCommands }) => queuedCommands)} commands, ${sum(({ queuedBytes }) => queuedBytes)} bytes`,
      ],
      ["state hash", shard.stateHash ?? "being computed"],
    );
  }
  const clock = shard === undefined ? undefined : clockText(shard);
  if (clock !== undefined) pairs.push(["clock", clock]);
  pairs.push(...lineageLines(status), ...capacityLines(status), ...restoreLines(status), ...settingLines(status));
  pairs.push(...secretLines(status));
  const { cluster } = status;
  if (cluster === null) return formatPairs(pairs);
  const drained = drainedLines(endpoint, cluster.nodes);
  return [describeCluster(cluster), ...(drained.length === 0 ? [] : [drained.join("\n")]), formatPairs(pairs)].join(
    "\n\n",
  );
}

function toleranceText(nodes: number): string {
  return nodes <= 0 ? "no further failure" : `the failure of any ${nodes === 1 ? "node" : `${nodes} nodes`}`;
}

type Pair = readonly [string, string];

function lineageLines({ lineage, cluster }: NodeStatus): readonly Pair[] {
  if (lineage === undefined) return [];
  const predecessors = [...lineage.partial.map((id) => `${id} (changes may be missing)`), ...lineage.complete];
  return [
    ...(cluster === null ? [["cluster id", lineage.id] as const] : []),
    ...(predecessors.length === 0 ? [] : [["predecessors", predecessors.join(", ")] as const]),
  ];
}

const yearSeconds = 365 * 86_400;

function capacityLines({ capacity = [] }: NodeStatus): readonly Pair[] {
  const mebibytes = (bytes: number): string => formatCount(Math.round(bytes / 2 ** 20));
  return capacity.map(({ resource, usedBytes, limitBytes, fullInSeconds: seconds }) => {
    const forecast =
      seconds === null || seconds > yearSeconds ? "" : `, full in about ${duration(seconds)} at this rate`;
    return [
      resource,
      `${mebibytes(usedBytes)} of ${mebibytes(limitBytes)} MiB${seconds === 0 ? ": FULL, rejecting new keys" : forecast}`,
    ];
  });
}

function restoreLines({ archive, settings, follows }: NodeStatus): readonly Pair[] {
  if (settings === undefined || follows !== undefined) return [];
  if (archive === undefined) {
    const isOff = settings.values["archive"] === undefined;
    return [["restorable", isOff ? "only from your own backups: --archive is not set" : "unknown on this node"]];
  }
  const { restorableUntilMs, lastBackupMs, readAgoMs, problem } = archive;
  if (readAgoMs === null) return [["restorable", `unknown: ${problem ?? "the archive is being read"}`]];
  const until = restorableUntilMs === null ? "nothing" : `until ${new Date(restorableUntilMs).toISOString()}`;
  return [
    [
      "restorable",
      `${until}, as read from the archive ${duration(readAgoMs / 1000)} ago${problem === null ? "" : `: ${problem}`}`,
    ],
    ["last backup", lastBackupMs === null ? "none" : new Date(lastBackupMs).toISOString()],
  ];
}

/** Returns a line for each secret: its fingerprints, and which nodes have which. */
function secretLines({ secrets = {}, cluster }: NodeStatus): readonly Pair[] {
  const nodes = (cluster?.nodes ?? []).map((node) => (node.name === cluster?.name ? { ...node, secrets } : node));
  const kinds = new Set([secrets, ...nodes.map((node) => node.secrets ?? {})].flatMap((each) => Object.keys(each)));
  return [...kinds].map((kind, at) => {
    const holders = new Map<string, string[]>();
    for (const { name, secrets: held } of nodes) {
      const text = held === undefined ? "unknown" : (held[kind] ?? "none");
      holders.set(text, [...(holders.get(text) ?? []), name]);
    }
    const texts = [...holders].map(
      ([text, names]) => `${text} on ${holders.size === 1 ? "all nodes" : names.join(", ")}`,
    );
    return [at === 0 ? "secrets" : "", `${kind} ${nodes.length > 1 ? texts.join("; ") : secrets[kind]}`];
  });
}

function settingLines({ settings }: NodeStatus): readonly Pair[] {
  return Object.entries(settings?.values ?? {}).map(([name, text], at) => [
    at === 0 ? "settings" : "",
    `${name} ${text}`,
  ]);
}

/**
 * The status warns if this machine's clock is further behind log time than this. Smaller differences disappear within
 * ten minutes.
 */
const behindMsMax = 60_000;

/** Explains why log time differs from this machine's clock; undefined if it does not. */
export function clockText({
  clockAheadMs,
  clockBelievedInMs,
  clockOffsetMs,
}: Pick<NodeStatus["shards"][number], "clockAheadMs" | "clockBelievedInMs" | "clockOffsetMs">): string | undefined {
  if (clockOffsetMs < -behindMsMax) {
    const behind = `this machine's clock is ${duration(-clockOffsetMs / 1000)} behind log time, which governs expiry`;
    return `${behind}: correct the clock. If it is right, a clock was ahead earlier, and EXAT and rule windows expire early until the gap closes, which takes ten times as long as the gap`;
  }
  if (clockAheadMs < 1_000) return undefined;
  const ahead = `this machine's clock is ${duration(clockAheadMs / 1000)} ahead of log time, which governs expiry`;
  if (clockBelievedInMs === null) {
    return `${ahead}: the server has just started, or the clock was changed. Log time catches up slowly, and in a cluster only if most clocks agree`;
  }
  const seconds = Math.ceil(clockBelievedInMs / 1000);
  return `${ahead}; it will be trusted in ${seconds} s if it runs steadily, or immediately after a start with --trust-clock. Until then, commands that depend on it are rejected`;
}

type Row = ClusterStatus["nodes"][number];

interface ClusterColumn {
  readonly title: Column;
  readonly text: (node: Row) => string;
  /** True if the column is hidden on narrow terminals. */
  readonly isDetail?: true;
}

const clusterColumns: readonly ClusterColumn[] = [
  { title: "node", text: (node) => node.name },
  {
    title: "role",
    text: (node) => (node.isLeader ? "leader" : node.membership === "none" ? "not a member" : node.membership),
  },
  { title: "state", text: stateOf },
  { title: { right: "applied" }, text: (node) => node.appliedPosition ?? "-" },
  { title: { right: "lag" }, text: (node) => (node.lag === null ? "-" : formatCount(node.lag)) },
  {
    title: { right: "round trip" },
    text: (node) => (node.roundTripMs === null ? "-" : `${node.roundTripMs.toFixed(1)} ms`),
    isDetail: true,
  },
  { title: "peers", text: (node) => node.address ?? "-", isDetail: true },
  { title: "RESP", text: (node) => addressText(node.resp) },
  { title: "HTTP", text: (node) => addressText(node.http) },
  { title: "version", text: (node) => node.version ?? "-", isDetail: true },
];

/** Describes the nodes of the cluster and their state, which an operator needs first. */
export function describeCluster(cluster: ClusterStatus, columnsOfTerminal: number = Number.POSITIVE_INFINITY): string {
  const { datastore, leader, term } = cluster;
  const head = formatPairs([
    ["cluster", `${cluster.id ?? "not formed yet"}, seen from ${cluster.name}`],
    ...(datastore === undefined ? [] : [["datastore", datastore] as const]),
    ["leader", leader === null ? "none" : datastore === undefined ? `${leader}, term ${term}` : leader],
    ...(cluster.nodes.length === 1 ? [] : [["tolerates", toleranceText(nodesToSpare(cluster))] as const]),
    ["committed", cluster.committedPosition],
    ...(cluster.nodes.length === 1 ? [] : [["replicas", comparedText(cluster)] as const]),
    ...(cluster.waitingFor === null ? [] : [["waiting for", cluster.waitingFor] as const]),
  ]);
  const problems = cluster.nodes
    .filter(({ problem, isReachable, through }) => problem !== null && (!isReachable || through !== null))
    .map(({ name, problem }) => `${name}: ${problem}`);
  const whole = clusterTable(cluster, clusterColumns);
  const isWide = whole.split("\n").every((line) => line.length < columnsOfTerminal);
  const table = isWide
    ? whole
    : clusterTable(
        cluster,
        clusterColumns.filter(({ isDetail }) => isDetail !== true),
      );
  const labels = cluster.nodes.flatMap(({ name, labels: own }) =>
    own === undefined ? [] : [`${name} has the labels ${own.join(", ")}`],
  );
  return [head, table, ...[labels, problems].filter((lines) => lines.length > 0).map((lines) => lines.join("\n"))].join(
    "\n\n",
  );
}

function comparedText({ datastore, divergences, comparedPosition }: ClusterStatus): string {
  return divergences === 0
    ? `this node matches ${datastore === undefined ? "a majority" : "other nodes"} up to position ${comparedPosition}`
    : `this node diverged ${divergences === 1 ? "once" : `${divergences} times`}, and matches up to position ${comparedPosition}`;
}

function clusterTable(cluster: ClusterStatus, columns: readonly ClusterColumn[]): string {
  return formatTable(
    columns.map(({ title }) => title),
    cluster.nodes.map((node) => columns.map(({ text }) => text(node))),
  );
}

function addressText(address: { readonly host: string; readonly port: number } | null): string {
  return address === null ? "-" : `${address.host}:${address.port}`;
}

function stateOf(node: Row): string {
  if (node.isSuspected === true) return "suspected";
  if (node.state === "stopping") return "stopping";
  if (!node.isReachable) return "unreachable";
  const state = node.isReady ? "ready" : (node.phase ?? "starting");
  return node.through === null ? state : `${state}, through ${node.through}`;
}

function duration(seconds: number): string {
  const whole = Math.floor(seconds);
  const parts = [
    [Math.floor(whole / 86_400), "d"],
    [Math.floor(whole / 3600) % 24, "h"],
    [Math.floor(whole / 60) % 60, "min"],
    [whole % 60, "s"],
  ] as const;
  const first = parts.findIndex(([value]) => value > 0);
  return parts
    .slice(first < 0 ? 3 : first)
    .slice(0, 2)
    .map(([value, unit]) => `${value} ${unit}`)
    .join(" ");
}
