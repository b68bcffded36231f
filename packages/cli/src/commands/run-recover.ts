/** Implements `quipu cluster recover`: locks the directories, runs the recovery, and explains it to the operator. */
import { existsSync, realpathSync } from "node:fs";
import { planRecovery, recoverInto, type RecoveryPlan } from "@quipu/backup";
import { clusterMetadataDirectory } from "@quipu/cluster";
import { nodeOf } from "@quipu/consensus";
import { invalidConfiguration } from "@quipu/core";
import { lockDataDirectory } from "@quipu/platform/data-directory/data-directory";
import { NodeDisk } from "@quipu/platform/ports/node-disk";
import { needsFloors, onlyUpPrefixes, problemOfSkip, type Skip, version2Level } from "@quipu/state";
import { fillDirectory } from "quipudb/backup/restore-into";
import { emptiedOnFailure, requireEmpty } from "./new-directory.ts";
import path from "node:path";

export interface RecoverOptions {
  readonly from: readonly string[];
  readonly data?: string;
  readonly skip?: Skip;
  readonly acceptDivergence?: boolean;
  readonly acceptLogLoss?: boolean;
  readonly acceptRepeatedNumbers?: boolean;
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
  /** How far ONLYUP counters jump ahead. Null if no change can be missing, so that nothing jumps. */
  readonly skip: Skip | null;
  readonly warnings: readonly string[];
  readonly text: string;
}

/** Recovers the directories in `from` into `data`. Without `data`, it only reports what would happen. */
export async function runRecover(options: RecoverOptions): Promise<RecoveryAnswer> {
  const { from, data, skip = 0, acceptDivergence: acceptsDivergence = false, acceptLogLoss: acceptsLogLoss } = options;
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
    const onlyUp = plan.shards.flatMap(({ machine }) => onlyUpPrefixes(machine));
    const problem = plan.isComplete ? undefined : problemOfSkip(options.skip ?? {}, onlyUp);
    const mayRaiseLevel = options.acceptRepeatedNumbers !== true;
    const lacksFloors = plan.shards.every(({ machine }) => machine.featureLevel < version2Level);
    if (mayRaiseLevel && lacksFloors && !plan.isComplete && needsFloors(skip, onlyUp)) warnings.push(finishesUpgrade);
    if (target === undefined)
      return answerOf(plan, skip, problem === undefined ? warnings : [...warnings, `${problem}.`], undefined);
    if (problem !== undefined) throw invalidConfiguration(problem);
    const jumps = { skip, mayRaiseLevel, nowMs: Date.now() };
    const cluster = await emptiedOnFailure(target, () =>
      fillDirectory(target, (ports) => recoverInto(plan, ports, jumps)),
    );
    return answerOf(plan, skip, warnings, { cluster, directory: target });
  } finally {
    for (const each of held.toReversed()) await each.close();
  }
}

const startInstead =
  "These nodes are a majority of the voters. Start them instead: you lose nothing unless a shard has lost most of its replicas.";

const finishesUpgrade =
  "ONLYUP counters that the data lacks start above the skipped numbers too. That needs version 2.0, so the recovery " +
  "finishes the upgrade in the new cluster: version 1.0 can't run or join it, and remote access needs TLS or --insecure. " +
  "For version 1.0, recover with --accept-repeated-numbers.";

/** Resolves the symbolic links in a path whose end need not exist. */
function realPathOf(file: string): string {
  return existsSync(file) ? realpathSync(file) : path.join(realPathOf(path.dirname(file)), path.basename(file));
}

function requireSource(source: string, target: string | undefined): void {
  // Check first, because locking a directory would create it.
  if (!existsSync(path.join(source, clusterMetadataDirectory))) {
    const what = `${source} is not a data directory: it has no ${clusterMetadataDirectory}/`;
    throw invalidConfiguration(`there is nothing to recover: ${what}`);
  }
  // It would be deleted with the old data.
  if (target !== undefined && realPathOf(target).startsWith(realPathOf(source) + path.sep))
    throw invalidConfiguration(`${target} is inside ${source}: pass a directory outside it to --data`);
}

function answerOf(
  { first, inherited, shards, elsewhere, isComplete }: RecoveryPlan,
  skip: Skip,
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
    `This data belongs to cluster ${facts.fromCluster}${voters === "" ? "" : `, whose voters are ${voters}`}.`,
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
        `Shard ${shard} has its changes up to position ${position}. Kept from ${from}: the state at position ${storedPosition} and ${keptRecords} later log records.`,
    ),
    ...lacking.map(({ shard, on }) => `NOT HERE: shard ${shard}. Its replicas are on ${on.join(", ")}.`),
    ...(lacking.length === 0 ? [] : addOthers),
    "Some of those records may never have been acknowledged. Their clients saw an unknown outcome, and may find the change",
    "done.",
    ...(skip !== null && shards.some(({ lacksRest }) => !lacksRest) ? maybeMissing : []),
    ...(skip !== null && shards.length + lacking.length > 1 ? halfThere : []),
    ...shards.flatMap(missingFrom),
    skip === null
      ? "These nodes have every replica and its log, so sessions and locks are kept, and nothing jumps ahead."
      : "Sessions and locks are dropped. Versions and fencing tokens jump ahead, and ONLYUP counters jump by --skip,",
    ...(skip === null
      ? []
      : [
          `at most to their maximum. Those that reset jump in the window at ${new Date().toISOString()}, so this machine's clock must be right.`,
        ]),
  ];
}

const addOthers: readonly string[] = [
  "The new cluster needs every shard. Copy the data directory of a stopped node that has the missing ones to this machine, and add it to --from.",
  "",
];

const maybeMissing: readonly string[] = [
  "May be missing: changes that the other voters acknowledged after the last records on these nodes. There is no way to",
  "detect them from here. If other nodes survive, add their data directories to --from.",
];

const halfThere: readonly string[] = [
  "If different nodes are ahead on different shards, no single node has everything. A cross-shard transaction that was",
  "committing when the other nodes were lost may be applied on only some of its shards.",
];

function missingFrom({ shard, position, lacksRest }: ShardAnswer): readonly string[] {
  if (!lacksRest) return [];
  return [
    `MISSING from shard ${shard}: everything acknowledged after position ${position}. The log continued on another node alone.`,
    "If you can bring that node back, do that instead and lose nothing. Otherwise, stop all surviving nodes with",
    "SIGTERM so that they save their state, and add their data directories to --from.",
  ];
}

function next({ outcome, name, others }: Facts, directory: string): readonly string[] {
  const rest = others.length === 0 ? "the other nodes" : others.join(" and ");
  const steps = [
    `1. Make sure that the old cluster is stopped and stays stopped: ${rest} must not serve alongside this node.`,
    ...(outcome === "would" ? ["2. Run the command again with --data NEW, an empty directory."] : []),
  ];
  const number = steps.length + 1;
  return [
    "Next:",
    ...steps,
    `${number}. Start ${name ?? "this node"} with the same flags and secret, but with --data ${directory}, and without --standby-of. It serves alone.`,
    `${number + 1}. Start ${rest} with EMPTY data directories under their old names. They copy the state and become voters.`,
    `${number + 2}. Watch quipu status. Until all nodes are voters, only the new directory has all the data, so keep the old ones.`,
  ];
}
