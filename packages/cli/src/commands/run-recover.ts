/** Implements `quipu cluster recover`: locks the directories, runs the recovery, and explains it to the operator. */
import { existsSync, realpathSync } from "node:fs";
import { planRecovery, recoverInto, type RecoveryPlan } from "@quipu/backup";
import { clusterMetadataDirectory } from "@quipu/cluster";
import { nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { lockDataDirectory } from "@quipu/platform/data-directory/data-directory";
import { NodeDisk } from "@quipu/platform/ports/node-disk";
import { fillDirectory } from "quipudb/backup/restore-into";
import { emptiedOnFailure, requireEmpty } from "./new-directory.ts";
import path from "node:path";

export interface RecoverOptions {
  readonly from: readonly string[];
  readonly data?: string;
  readonly skip: number;
  readonly acceptDivergence?: boolean;
  readonly acceptLogLoss?: boolean;
}

export interface ShardAnswer {
  readonly shard: number;
  readonly storedPosition: number;
  readonly keptRecords: number;
  readonly position: number;
  /** True if the records after `position` were on one other node alone. */
  readonly lacksRest: boolean;
  /** The name of the node whose copy is used. */
  readonly from: string;
}

/** A shard that none of the directories has. */
export interface LackingAnswer {
  readonly shard: number;
  /** The names of the nodes that had the shard's replicas. */
  readonly on: readonly string[];
}

export interface RecoveryAnswer {
  readonly outcome: "would" | "recovered";
  readonly node: number;
  /** The name of the first node in the node registry, or null if the registry has none yet. */
  readonly name: string | null;
  readonly fromCluster: string;
  readonly toCluster: string | null;
  readonly shards: readonly ShardAnswer[];
  readonly lacking: readonly LackingAnswer[];
  /** The names of the other nodes in the node registry. They have to rejoin with empty data directories. */
  readonly others: readonly string[];
  /** The amount by which ONLYUP counters jump ahead. Null if no change can be missing, so that nothing jumps. */
  readonly skip: number | null;
  readonly warnings: readonly string[];
  readonly text: string;
}

/** Recovers the directories in `from` into `data`. Without `data`, it only reports what would happen. */
export async function runRecover(options: RecoverOptions): Promise<RecoveryAnswer> {
  const { from, data, skip, acceptDivergence: acceptsDivergence = false, acceptLogLoss: acceptsLogLoss } = options;
  const sources = [...new Map(from.map((each) => [realPathOf(path.resolve(each)), path.resolve(each)])).values()];
  const target = data === undefined ? undefined : path.resolve(data);
  for (const source of sources) requireSource(source, target);
  if (target !== undefined) requireEmpty(target);
  const held: { close(): Promise<void> }[] = [];
  try {
    for (const source of sources) held.push(await lockDataDirectory(source));
    const warnings: string[] = [];
    const disks = sources.map((name) => ({ name, disk: new NodeDisk(name) }));
    const plan = await planRecovery(disks, { acceptsDivergence, acceptsLogLoss, warn: (text) => warnings.push(text) });
    held.push(plan);
    if (plan.isMajority && !acceptsDivergence) warnings.push(startInstead);
    if (target === undefined) return answerOf(plan, skip, warnings, undefined);
    const jumps = { skip, nowMs: Date.now() };
    const cluster = await emptiedOnFailure(target, () =>
      fillDirectory(target, (ports) => recoverInto(plan, ports, jumps)),
    );
    return answerOf(plan, skip, warnings, { cluster, directory: target });
  } finally {
    for (const each of held.toReversed()) await each.close();
  }
}

const startInstead =
  "These nodes are a majority of the voters. Start them instead: unless a shard has lost most of its replicas, nothing is lost then.";

/** Resolves the symbolic links in a path whose end need not exist. */
function realPathOf(file: string): string {
  return existsSync(file) ? realpathSync(file) : path.join(realPathOf(path.dirname(file)), path.basename(file));
}

function requireSource(source: string, target: string | undefined): void {
  // Check first, because locking a directory would create it.
  if (!existsSync(path.join(source, clusterMetadataDirectory))) {
    const what = `${source} is no data directory: it has no ${clusterMetadataDirectory}/`;
    throw new QuipuError("INVALID_CONFIGURATION", `there is nothing to recover: ${what}`);
  }
  // It would be deleted with the old data.
  if (target !== undefined && realPathOf(target).startsWith(realPathOf(source) + path.sep))
    throw new QuipuError(
      "INVALID_CONFIGURATION",
      `${target} is inside ${source}: name a directory beside it in --data`,
    );
}

function answerOf(
  { first, inherited, shards, elsewhere, isComplete }: RecoveryPlan,
  skip: number,
  warnings: readonly string[],
  written: { readonly cluster: number; readonly directory: string } | undefined,
): RecoveryAnswer {
  const { node, cluster } = first.identity;
  const registry = inherited.registry?.nodes ?? [];
  const nameOf = (number: number): string => registry.find((each) => each.node === number)?.name ?? `node ${number}`;
  const facts: Facts = {
    outcome: written === undefined ? "would" : "recovered",
    node,
    name: registry.find((each) => each.node === node)?.name ?? null,
    fromCluster: cluster.toString(16),
    toCluster: written?.cluster.toString(16) ?? null,
    shards: shards.map(({ shard, storedPosition, keptRecords, position, lacksRest, node: from }) => {
      return { shard, storedPosition, keptRecords, position, lacksRest, from: nameOf(from) };
    }),
    lacking: elsewhere.map(({ shard, nodes }) => ({ shard, on: nodes.map(nameOf) })),
    others: registry.filter((each) => each.node !== node).map(({ name }) => name),
    skip: isComplete ? null : skip,
    warnings,
  };
  const voters = first.voters.map((member) => nameOf(nodeOf(member))).join(", ");
  const lines = [
    `The data is that of cluster ${facts.fromCluster}${voters === "" ? "" : `, whose voters are ${voters}`}.`,
    written === undefined
      ? `${nameOf(node)} would become the only voter of a new cluster.`
      : `${written.directory} is now the data directory of ${nameOf(node)}, the only voter of the new cluster ${facts.toCluster}.`,
    "",
    ...contents(facts),
    ...warnings.map((text) => `WARNING: ${text}`),
    "",
    ...next(facts, written?.directory ?? "NEW"),
  ];
  return { ...facts, text: lines.join("\n") };
}

type Facts = Omit<RecoveryAnswer, "text">;

function contents({ shards, lacking, skip }: Facts): readonly string[] {
  return [
    ...shards.map(
      ({ shard, storedPosition, keptRecords, position, from }) =>
        `Shard ${shard} has its changes up to position ${position}. Kept from ${from}: the state at position ${storedPosition}, and ${keptRecords} records of the log above it.`,
    ),
    ...lacking.map(({ shard, on }) => `NOT HERE: shard ${shard}. Its replicas are on ${on.join(", ")}.`),
    ...(lacking.length === 0 ? [] : addOthers),
    "Some of those records may never have been acknowledged: whoever sent them was told that the outcome is unknown, and may find it",
    "done.",
    ...(skip !== null && shards.some(({ lacksRest }) => !lacksRest) ? maybeMissing : []),
    ...(skip !== null && shards.length + lacking.length > 1 ? halfThere : []),
    ...shards.flatMap(missingFrom),
    skip === null
      ? "These nodes have every replica, with its log, so sessions and locks stay, and nothing jumps ahead."
      : `Sessions and locks end. Versions and fencing tokens jump ahead, and so do ONLYUP counters, by ${skip} (--skip).`,
  ];
}

const addOthers: readonly string[] = [
  "The new cluster needs every shard. Copy the data directory of a stopped node that has them to this machine, and add it to --from.",
  "",
];

const maybeMissing: readonly string[] = [
  "May be missing: what the other voters had acknowledged without these nodes, after their last records. Nobody can tell from",
  "here whether there is such a thing. If other nodes remain, add their data directories to --from.",
];

const halfThere: readonly string[] = [
  "Where one node is ahead in some shards and another in others, none has everything; and of a transaction over several shards that",
  "was finishing when the others were lost, the data may have the part of one shard and not that of another.",
];

function missingFrom({ shard, position, lacksRest }: ShardAnswer): readonly string[] {
  if (!lacksRest) return [];
  return [
    `MISSING of shard ${shard}: everything that was acknowledged after position ${position}. The log went on on another node alone.`,
    "If that node can come back, bring it back instead: nothing is lost then. Otherwise stop all remaining nodes",
    "with SIGTERM, so that each stores all that it has, and add their data directories to --from.",
  ];
}

function next({ outcome, name, others }: Facts, directory: string): readonly string[] {
  const rest = others.length === 0 ? "the other nodes" : others.join(" and ");
  const steps = [
    `1. Be sure that no node of the old cluster runs any more, and none will: ${rest} must not serve beside this one.`,
    ...(outcome === "would" ? ["2. Repeat the command with --data NEW, an empty directory."] : []),
  ];
  const number = steps.length + 1;
  return [
    "Next:",
    ...steps,
    `${number}. Start ${name ?? "this node"} as before, with the same secret, but with --data ${directory}, and without --standby-of. It serves alone.`,
    `${number + 1}. Start ${rest} with EMPTY data directories under their old names. They fetch the state and vote again.`,
    `${number + 2}. quipu status: until all are voters, only the new directory has everything. Keep the old ones until then.`,
  ];
}
