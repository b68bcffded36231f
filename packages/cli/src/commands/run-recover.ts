/**
 * Implements `quipu cluster recover`: locks the data directory, recovers it as a new single-node cluster, and explains
 * the result to the operator.
 */
import { existsSync } from "node:fs";
import { clusterMetadataDirectory, recoverCluster, type RecoveryReport } from "@quipu/cluster";
import { nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { takeDataDirectory } from "@quipu/platform/data-directory/data-directory";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import path from "node:path";

export interface ShardAnswer {
  readonly shard: number;
  readonly storedPosition: number;
  readonly keptRecords: number;
  readonly position: number;
  /** The engine that stored the records after `position`, if this node has none of them. Otherwise null. */
  readonly missingOn: string | null;
  /** True if the shard comes from a directory that was given with --also. */
  readonly isFromOther: boolean;
}

/** A shard that none of the directories has. */
export interface LackingAnswer {
  readonly shard: number;
  /** The names of the nodes that had the shard's replicas. */
  readonly on: readonly string[];
}

export interface RecoveryAnswer {
  readonly outcome: RecoveryReport["outcome"];
  readonly node: number;
  /** The name of this node in the node registry, or null if the registry has none yet. */
  readonly name: string | null;
  readonly fromCluster: string;
  readonly toCluster: string | null;
  readonly shards: readonly ShardAnswer[];
  readonly lacking: readonly LackingAnswer[];
  /** The names of the other nodes in the node registry. They have to rejoin with empty data directories. */
  readonly others: readonly string[];
  readonly text: string;
}

/**
 * Recovers a data directory or, unless `isConfirmed`, only reports what would happen. `also` lists data directories of
 * other surviving nodes, or copies of them, which are only read.
 */
export async function recoverDirectory(
  directory: string,
  isConfirmed: boolean,
  also: readonly string[] = [],
): Promise<RecoveryAnswer> {
  for (const each of [directory, ...also]) requireDataDirectory(each);
  const ports = nodePorts(() => undefined);
  const held: Awaited<ReturnType<typeof takeDataDirectory>>[] = [];
  try {
    for (const each of [directory, ...also]) held.push(await takeDataDirectory(each));
    const [data, ...others] = held as [(typeof held)[number], ...typeof held];
    let failure: unknown;
    const report = await recoverCluster({
      disk: ports.openDisk(data.path),
      store: data.store,
      clock: ports.clock,
      random: new CryptoRandom(),
      isConfirmed,
      others: others.map((other) => ({ disk: ports.openDisk(other.path), store: other.store })),
      onFatal: (error) => (failure ??= error),
    });
    if (failure !== undefined) throw failure as Error;
    return answerOf(report, data.path);
  } finally {
    for (const data of held) await data.release();
  }
}

function requireDataDirectory(directory: string): void {
  // Check first, because locking a directory would create it.
  if (existsSync(path.join(directory, clusterMetadataDirectory))) return;
  const what = `${path.resolve(directory)} is no data directory: it has no ${clusterMetadataDirectory}/`;
  throw new QuipuError("INVALID_CONFIGURATION", `there is nothing to recover: ${what}`);
}

function answerOf(report: RecoveryReport, directory: string): RecoveryAnswer {
  const { outcome, node, shards } = report;
  const nodeRegistry = report.inherited.registry?.nodes ?? [];
  const nameOf = (number: number): string =>
    nodeRegistry.find((each) => each.node === number)?.name ?? `node ${number}`;
  const answer = {
    outcome,
    node,
    name: nodeRegistry.find((each) => each.node === node)?.name ?? null,
    fromCluster: report.fromCluster.toString(16),
    toCluster: report.toCluster?.toString(16) ?? null,
    shards: shards.map(({ shard, storedPosition, keptRecords, position, missing, isOwn }) => {
      const missingOn = missing?.engine ?? null;
      return { shard, storedPosition, keptRecords, position, missingOn, isFromOther: !isOwn };
    }),
    lacking: report.elsewhere.map(({ shard, nodes }) => ({ shard, on: nodes.map(nameOf) })),
    others: nodeRegistry.filter((each) => each.node !== node).map(({ name }) => name),
  };
  const lines = [
    ...headline(
      answer,
      directory,
      report.oldVoters.map((member) => nameOf(nodeOf(member))),
    ),
    ...next(answer),
  ];
  return { ...answer, text: lines.join("\n") };
}

type Facts = Omit<RecoveryAnswer, "text">;

function headline(facts: Facts, directory: string, voters: readonly string[]): readonly string[] {
  const { outcome, node, name, fromCluster, toCluster, shards, lacking } = facts;
  const who = `node ${node}${name === null ? "" : ` (${name})`}`;
  const [only] = shards.length === 1 && lacking.length === 0 ? shards : [];
  const where = only === undefined ? `with ${shards.length} shards` : `at position ${only.position}`;
  if (outcome === "already") {
    return [`${directory} was recovered already: it is that of ${who} of the new cluster ${toCluster}, ${where}.`, ""];
  }
  const [what, verb] =
    outcome === "would"
      ? [
          `${directory} is that of ${who} of cluster ${fromCluster}, whose voters are ${voters.join(", ")}.`,
          "It would become",
        ]
      : [
          `${directory} was that of ${who} of cluster ${fromCluster}, whose voters were ${voters.join(", ")}.`,
          "It is now",
        ];
  return [
    what,
    `${verb} that of the only voter of a new cluster${toCluster === null ? "" : `, ${toCluster}`}, which goes on ${where}.`,
    "",
    ...shards.map((shard) => kept(shard, only !== undefined)),
    ...lacking.map(({ shard, on }) => `NOT HERE: shard ${shard}. Its replicas are on ${on.join(", ")}.`),
    ...(lacking.length === 0 ? [] : addOthers),
    "Some of those records may never have been acknowledged: whoever sent them was told that the outcome is unknown, and may find it",
    "done.",
    ...(shards.some(({ missingOn }) => missingOn === null) ? maybeMissing : []),
    ...(only === undefined ? halfThere : []),
    ...shards.flatMap((shard) => missingFrom(shard, only !== undefined)),
    "",
  ];
}

const addOthers: readonly string[] = [
  "The new cluster needs every shard. Copy the data directory of a stopped node that has them to this machine, and add: --also DIR",
  "",
];

function kept(answer: ShardAnswer, isOnly: boolean): string {
  const { shard, storedPosition, keptRecords, position, isFromOther } = answer;
  const what = `the state at position ${storedPosition}, and ${keptRecords} records of the log above it`;
  const from = isFromOther ? " (from another node's directory)" : "";
  return isOnly
    ? `Kept: ${what}${from}.`
    : `Kept of shard ${shard}${from}, which goes on at position ${position}: ${what}.`;
}

const maybeMissing: readonly string[] = [
  "May be missing: what the other voters had acknowledged without this node, after its last record. Nobody can tell from",
  "here whether there is such a thing. If other nodes remain, add their data directories with --also.",
];

const halfThere: readonly string[] = [
  "Where one node is ahead in some shards and another in others, none has everything; and of a transaction over several shards that",
  "was finishing when the others were lost, this node may have the part of one shard and not that of another.",
];

function missingFrom({ shard, position, missingOn }: ShardAnswer, isOnly: boolean): readonly string[] {
  if (missingOn === null) return [];
  const storedOn = missingOn === "local" ? "another node alone" : missingOn;
  return [
    `MISSING${isOnly ? "" : ` of shard ${shard}`}: everything that was acknowledged after position ${position}. The log went on on ${storedOn}, and this command does not`,
    `read it. If ${storedOn} can come back, bring it back instead: nothing is lost then. Otherwise stop all remaining nodes`,
    "with SIGTERM, so that each stores all that it has, and add their data directories with --also.",
  ];
}

function next({ outcome, name, others }: Facts): readonly string[] {
  const rest = others.length === 0 ? "the other nodes" : others.join(" and ");
  const steps = [
    `1. Be sure that no node of the old cluster runs any more, and none will: ${rest} must not serve beside this one.`,
    ...(outcome === "would" ? ["2. Repeat the command with --yes."] : []),
  ];
  const number = steps.length + 1;
  return [
    "Next:",
    ...steps,
    `${number}. Start ${name ?? "this node"} as before, with the same secret. It serves alone.`,
    `${number + 1}. Start ${rest} with EMPTY data directories under their old names. They fetch the state and vote again.`,
    `${number + 2}. quipu status: until all are voters, this disk is the only one that has everything.`,
  ];
}
