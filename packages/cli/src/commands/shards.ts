/**
 * `quipu shards` shows the slots, leader, replicas and load of each shard. Its subcommands move a shard to other nodes
 * (`move`), split it (`split`), merge it into another (`merge`), cancel any of these (`cancel`), let it skip a command that has stopped it (`void`),
 * or let it go on after it has lost its majority (`recover`).
 */
import type { ClusterShardStatus, NodeStatus, ShardMoveStatus } from "@quipu/cluster";
import { formatCount, formatTable } from "@quipu/platform/terminal/table";
import { keySlot, shardNumberMax, slotCount } from "@quipu/routing";
import type { Skip } from "@quipu/state";
import { Command, InvalidArgumentError, Option } from "commander";
import { fetchStatus } from "quipudb/admin/endpoint";
import { parseNodeName } from "quipudb/config/cluster-settings";
import { commandFor, drainedLines, nodeCommand, type NodeOptions, printResult, withRequest } from "./output.ts";
import { repeatedNumbersOption, skipOption } from "./restore.ts";

export function shardsCommand(): Command {
  const command = nodeCommand("shards", "show, move, split and merge shards")
    .addHelpText(
      "after",
      `
Each shard owns some of the 16384 hash slots and has its own log and leader. A
cluster with more nodes than replicas splits, moves and merges shards
automatically. With as many nodes as replicas, it splits them when memory is 90%
full. To pause both, run quipu cluster planner off. Clients keep reading and
writing throughout.

Examples:
  quipu shards split 0 --key stock:7
  quipu shards merge 3 --into 0
  quipu shards move 3 --to n4,n5,n6`,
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
    .description("cancel a move, split or merge that is still copying data")
    .argument("<SHARD>", "shard number", parseShard);
  return withRequest<[number]>(command, ([shard]) => ({ type: "cancelShardWork", shard }));
}

function voidCommand(): Command {
  const command = new Command("void")
    .description("skip a command that has stopped all replicas of a shard")
    .argument("<SHARD>", "shard number", parseShard)
    .argument("<COMMAND>", "command position from quipu status, such as 1204/3")
    .option("--accept-data-loss", "void the command, even though a replica may have acknowledged it before crashing")
    .addHelpText(
      "after",
      `
All nodes must be reachable. Without --accept-data-loss, this is a dry run. Stop
the client that sent the command first, or its retry stops the shard again.`,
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
    .description("recover a shard from its best surviving copy after most replicas are permanently lost")
    .argument("<SHARD>", "shard number, other than 0", parseShard)
    .option("--accept-data-loss", "recover, losing changes that only the lost nodes had")
    .addOption(skipOption())
    .addOption(repeatedNumbersOption())
    .addHelpText(
      "after",
      `
Without --accept-data-loss, this only reports what may be lost or partly
applied. If you can restart the lost nodes with their data, do that instead. If
the whole cluster has no majority, use quipu cluster recover.`,
    );
  return withRequest<[number], { acceptDataLoss?: true; skip?: Skip; acceptRepeatedNumbers?: true }>(
    command,
    ([shard], { acceptDataLoss = false, skip, acceptRepeatedNumbers }) => ({
      type: "recoverShard",
      shard,
      skip,
      acceptDataLoss,
      acceptRepeatedNumbers,
    }),
  );
}

type SlotRange = Readonly<Record<"first" | "last", number>>;

function splitCommand(): Command {
  const command = new Command("split")
    .description("move some of a shard's slots (half by default) to a new shard")
    .argument("<SHARD>", "shard number", parseShard)
    .addOption(new Option("--slots <RANGES>", "slots to move, such as 0-99,200").argParser(parseSlots).conflicts("key"))
    .option("--key <KEY>", "move only this key's slot");
  return withRequest<[number], { slots?: readonly SlotRange[]; key?: string }>(command, ([shard], { slots, key }) => {
    const slot = key === undefined ? undefined : keySlot(new TextEncoder().encode(key));
    const ofKey = slot === undefined ? null : [{ first: slot, last: slot }];
    return { type: "splitShard", shard, slots: slots ?? ofKey };
  });
}

function mergeCommand(): Command {
  const command = new Command("merge")
    .description("merge a shard into another")
    .argument("<SHARD>", "source shard number, other than 0", parseShard)
    .requiredOption("--into <SHARD>", "target shard number", parseShard);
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
    throw new InvalidArgumentError(`"${range}" is not a slot range between 0 and ${slotCount - 1}, such as 0-99.`);
  });
}

function moveCommand(): Command {
  const command = new Command("move")
    .description("place a shard's replicas on exactly these nodes")
    .argument("<SHARD>", "shard number, other than 0", parseShard)
    .requiredOption("--to <NAMES>", "1 to 7 comma-separated node names; the first becomes leader", parseNames);
  return withRequest<[number], { to: readonly string[] }>(command, ([shard], { to }) => ({
    type: "moveShard",
    shard,
    to,
  }));
}

function parseShard(text: string): number {
  const shard = Number(text);
  if (/^\d+$/.test(text) && shard <= shardNumberMax) return shard;
  throw new InvalidArgumentError(`expected a shard number from 0 to ${shardNumberMax}.`);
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
  const paused = isPaused ? [`the planner is paused; to resume it: ${goOn}`] : [];
  const lines = [...drainedLines(endpoint, cluster.nodes), ...paused, ...remarks];
  return lines.length === 0 ? [] : ["", ...lines];
}

function describe(endpoint: string, shards: readonly ClusterShardStatus[], hasTerms: boolean): string {
  if (shards.length === 0) return "no shards yet: the node is waiting for its cluster; see quipu status";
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
  return `is being split (${phase}): slots ${describeSlots(slots)} move to ${child}`;
}

function describeSlots(slots: readonly SlotRange[]): string {
  return slots.map(({ first, last }) => (first === last ? `${first}` : `${first}-${last}`)).join(", ");
}

/** Describes a move, for example "moves from n1 to n4: the data is copied … (n1 is draining)". */
function describeMove({ to, from, state, reason }: ShardMoveStatus): string {
  const origin = from.length === 0 ? "" : ` from ${from.join(", ")}`;
  return `is moving${origin} to ${to.join(", ")}: ${state} (${reason})`;
}

/** In a datastore there are no elections, and so no terms. */
function describeShards(shards: readonly ClusterShardStatus[], hasTerms: boolean): string {
  return formatTable(
    [
      { right: "shard" },
      "slots",
      "leader",
      ...(hasTerms ? [{ right: "term" }] : []),
      "replicas",
      { right: "commands/s" },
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
