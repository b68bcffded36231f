/**
 * `quipu shards` shows the slots, leader, replicas and load of each shard. Its subcommands move a shard to other nodes
 * (`move`), split it (`split`), merge it into another (`merge`), cancel any of these (`cancel`), let it skip a command that has stopped it (`void`),
 * or let it go on after it has lost its majority (`recover`).
 */
import type { ClusterShardStatus, NodeStatus, ShardMoveStatus } from "@quipu/cluster";
import { formatCount, formatTable } from "@quipu/platform/terminal/table";
import { keySlot, shardNumberMax, slotCount } from "@quipu/routing";
import { Command, InvalidArgumentError, Option } from "commander";
import { fetchStatus } from "quipudb/admin/endpoint";
import { parseNodeName } from "quipudb/config/cluster-settings";
import {
  commandFor,
  drainedLines,
  endpointOption,
  type NodeOptions,
  outputOption,
  printResult,
  withRequest,
} from "./output.ts";
import { skipOption } from "./restore.ts";

export function shardsCommand(): Command {
  const command = new Command("shards")
    .description("show the shards of a cluster: slots, leaders, replicas, load; or move, split or merge them")
    .addOption(endpointOption("HTTP address of any node"))
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Each shard has a part of the 16384 hash slots of Redis Cluster, a log and a leader. A cluster with more nodes than replicas splits shards that are
large or busy, moves them, and merges those that it no longer needs, by itself. With as many nodes as replicas, it splits its keys when
its memory is 90 % full. To prevent both: quipu cluster planner off

Examples:
  quipu shards
  quipu shards --output json
  quipu shards split 0                 # half of its slots get a shard of their own, while clients read and write
  quipu shards split 0 --key stock:7   # the slot of this key gets one
  quipu shards merge 3 --into 0        # shard 0 gets its slots and keys, while clients read and write
  quipu shards move 3 --to n4,n5,n6    # while clients read and write
  quipu shards cancel 3                # it stays where it was`,
    )
    .action(async ({ endpoint, output }: NodeOptions) => {
      const status = await fetchStatus(endpoint, process.env);
      const shards = shardsOf(status);
      const table = (): string => describe(endpoint, shards, status.cluster?.datastore === undefined);
      printResult(output, shards, () => [table(), ...describePlanning(endpoint, status)].join("\n"));
    });
  return command
    .addCommand(moveCommand())
    .addCommand(splitCommand())
    .addCommand(mergeCommand())
    .addCommand(cancelCommand())
    .addCommand(voidCommand())
    .addCommand(recoverCommand());
}

function cancelCommand(): Command {
  const command = new Command("cancel")
    .description("cancel the move, split or merge of a shard while its data is still being copied")
    .argument("<SHARD>", "number of the shard", parseShard);
  return withRequest<[number]>(command, ([shard]) => ({ type: "cancelShardWork", shard }));
}

function voidCommand(): Command {
  const command = new Command("void")
    .description("let a shard go on without a command that has stopped all its replicas")
    .argument("<SHARD>", "number of the shard", parseShard)
    .argument("<COMMAND>", "the command, as quipu status names it: 1204/3")
    .option("--accept-data-loss", "void it, although a replica may have acknowledged it before a crash")
    .addHelpText(
      "after",
      `
Every node has to answer. Without --accept-data-loss, this only shows the command and checks that it can be voided.
Stop the client that has sent the command first: if it sends it again, the shard stops again.`,
    );
  return withRequest<[number, string], { acceptDataLoss?: true }>(
    command,
    ([shard, commandId], { acceptDataLoss = false }) => ({
      type: "voidCommand",
      shard,
      command: commandId,
      acceptDataLoss,
    }),
  );
}

function recoverCommand(): Command {
  const command = new Command("recover")
    .description("let a shard go on from its best remaining copy, after most of its replicas are lost for good")
    .argument("<SHARD>", "number of the shard; not 0", parseShard)
    .option("--accept-data-loss", "recover it, although changes that only the lost nodes had are lost")
    .addOption(skipOption())
    .addHelpText(
      "after",
      `
Without --accept-data-loss, this only says what may be lost or half applied. If the lost nodes can be started with their data, do that instead.
The other shards serve meanwhile. If the cluster itself has no majority, use quipu cluster recover.

Examples:
  quipu shards recover 3
  quipu shards recover 3 --accept-data-loss`,
    );
  return withRequest<[number], { acceptDataLoss?: true; skip: number }>(
    command,
    ([shard], { acceptDataLoss = false, skip }) => ({ type: "recoverShard", shard, skip, acceptDataLoss }),
  );
}

type SlotRange = Readonly<Record<"first" | "last", number>>;

function splitCommand(): Command {
  const command = new Command("split")
    .description("give some slots of a shard, half of them by default, a shard of their own")
    .argument("<SHARD>", "number of the shard", parseShard)
    .addOption(new Option("--slots <RANGES>", "these slots: 0-99,200").argParser(parseSlots).conflicts("key"))
    .option("--key <KEY>", "the slot of this key");
  return withRequest<[number], { slots?: readonly SlotRange[]; key?: string }>(command, ([shard], { slots, key }) => {
    const ofKey = key === undefined ? null : [oneSlot(keySlot(new TextEncoder().encode(key)))];
    return { type: "splitShard", shard, slots: slots ?? ofKey };
  });
}

function mergeCommand(): Command {
  const command = new Command("merge")
    .description("give all slots and keys of a shard to another one, which may be on other nodes")
    .argument("<SHARD>", "number of the shard that ends; not 0", parseShard)
    .requiredOption("--into <SHARD>", "number of the shard that stays", parseShard);
  return withRequest<[number], { into: number }>(command, ([shard], { into }) => ({
    type: "mergeShards",
    shard,
    into,
  }));
}

function parseSlots(text: string): readonly SlotRange[] {
  return text.split(",").map((range) => {
    const [, first, last = first] = /^\s*(\d+)(?:-(\d+))?\s*$/.exec(range) ?? [];
    const slots = { first: Number(first), last: Number(last) };
    if (first !== undefined && slots.first <= slots.last && slots.last < slotCount) return slots;
    throw new InvalidArgumentError(`"${range}" is no range of slots between 0 and ${slotCount - 1}, such as 0-99.`);
  });
}

function oneSlot(slot: number): SlotRange {
  return { first: slot, last: slot };
}

function moveCommand(): Command {
  const command = new Command("move")
    .description("place the replicas of a shard on these nodes, and on no others")
    .argument("<SHARD>", "number of the shard; not 0, which has a replica on every node", parseShard)
    .requiredOption("--to <NAMES>", "names of 1 to 7 nodes, separated by commas; the first one leads", parseNames);
  return withRequest<[number], { to: readonly string[] }>(command, ([shard], { to }) => ({
    type: "moveShard",
    shard,
    to,
  }));
}

function parseShard(text: string): number {
  const shard = Number(text);
  if (/^\d+$/.test(text) && shard <= shardNumberMax) return shard;
  throw new InvalidArgumentError(`not the number of a shard: 0 to ${shardNumberMax}.`);
}

function parseNames(text: string): readonly string[] {
  return text.split(",").map((name) => parseNodeName(name.trim(), "quipu shards move"));
}

/** Returns the status of each shard. A standby has no cluster and serves all slots itself. */
function shardsOf({ cluster, shards }: NodeStatus): readonly ClusterShardStatus[] {
  if (cluster !== null) return cluster.shards;
  const slots = [{ first: 0, last: 16_383 }];
  const alone = {
    leader: null,
    term: 0,
    replicas: [],
    move: null,
    split: null,
    merge: null,
    commandsPerSecond: 0,
    followers: [],
    divergences: 0,
    disputed: false,
  };
  return shards.map(({ shard }) => ({ shard, slots, ...alone }));
}

/** Returns the lines about the planner that follow the table. */
function describePlanning(endpoint: string, { cluster }: NodeStatus): readonly string[] {
  if (cluster === null) return [];
  const { isPaused, remarks } = cluster.planning;
  const goOn = commandFor(endpoint, "quipu cluster planner on");
  const paused = isPaused ? [`the planner is paused, and moves nothing; to let it go on: ${goOn}`] : [];
  const lines = [...drainedLines(endpoint, cluster.nodes), ...paused, ...remarks];
  return lines.length === 0 ? [] : ["", ...lines];
}

function describe(endpoint: string, shards: readonly ClusterShardStatus[], hasTerms: boolean): string {
  if (shards.length === 0)
    return "no shards are known yet, because the node is waiting for its cluster; see quipu status";
  const lines = shards.flatMap(({ shard, move, split, merge, recoversFrom }) => {
    const cancel = `; to cancel it: ${commandFor(endpoint, `quipu shards cancel ${shard}`)}`;
    const line = ({ phase }: { readonly phase: string }, text: string): string =>
      `shard ${shard} ${text}${phase === "copying" || phase === "preparing" ? cancel : ""}`;
    return [
      recoversFrom === undefined ? null : `shard ${shard} is being recovered from the copy on ${recoversFrom}`,
      move && line(move, describeMove(move)),
      split && line(split, describeSplit(split)),
      merge && line(merge, `is being merged into shard ${merge.into} (${merge.phase})`),
    ].filter((each) => each !== null);
  });
  return [describeShards(shards, hasTerms), ...(lines.length === 0 ? [] : ["", ...lines])].join("\n");
}

function describeSplit({ phase, shard, slots }: NonNullable<ClusterShardStatus["split"]>): string {
  const child = shard === null ? "a new shard" : `the new shard ${shard}`;
  return `is being split (${phase}): the slots ${describeSlots(slots)} go to ${child}`;
}

function describeSlots(slots: readonly SlotRange[]): string {
  return slots.map(({ first, last }) => (first === last ? `${first}` : `${first}-${last}`)).join(", ");
}

/** Describes a move, for example "moves from n1 to n4: the data is copied … (n1 is drained)". */
function describeMove({ to, from, state, reason }: ShardMoveStatus): string {
  const origin = from.length === 0 ? "" : ` from ${from.join(", ")}`;
  return `moves${origin} to ${to.join(", ")}: ${state} (${reason})`;
}

/** In a datastore there are no elections, and so no terms. */
function describeShards(shards: readonly ClusterShardStatus[], hasTerms: boolean): string {
  return formatTable(
    [
      { title: "shard", align: "right" },
      { title: "slots" },
      { title: "leader" },
      ...(hasTerms ? [{ title: "term", align: "right" } as const] : []),
      { title: "replicas" },
      { title: "commands/s", align: "right" },
    ],
    shards.map(({ shard, slots, leader, term, replicas, commandsPerSecond }) => [
      String(shard),
      slots.length === 0 ? "none" : describeSlots(slots),
      leader ?? "-",
      ...(hasTerms ? [String(term)] : []),
      replicas.length === 0 ? "-" : replicas.join(", "),
      formatCount(commandsPerSecond),
    ]),
  );
}
