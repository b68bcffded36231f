/**
 * Lets an old build replay copies of its data directories, with the dry run of its recovery. No old server runs, so no
 * peer, archive, webhook or datastore is contacted, and log time stands still.
 */
import { invalidConfiguration } from "@quipu/core";
import { systemDatabase } from "@quipu/state";
import type { OldBuild } from "./builds.ts";
import { identityIn } from "./old-data.ts";
import type { OldCode, OldMachine, OldNode, OldRecovery, OldShard, OldState } from "./old-types.ts";

/** What the old code needs to open a directory. */
interface Opened {
  readonly disk: object;
  readonly store: object;
  readonly clock: object;
  readonly random: object;
  readonly onFatal: (error: unknown) => void;
}

/** Calls `use` with the shards at the ends of their logs, the first shard first. `directories` are those of all nodes. */
export async function withShards(
  build: OldBuild,
  directories: readonly string[],
  use: (shards: readonly OldShard[]) => Promise<void>,
): Promise<void> {
  const { code } = build;
  const identities = directories.map(identityIn);
  const clusters = new Set(identities.map((identity) => identity?.cluster ?? identity?.cell));
  const nodes = new Set(identities.map((identity) => identity?.node));
  if (clusters.size > 1 || nodes.size < directories.length)
    throw invalidConfiguration("each --also must name the data directory of another node of the same cluster");
  const ports = code.nodePorts(() => undefined);
  const taken: { release(): Promise<void> }[] = [];
  try {
    const opened: Opened[] = [];
    for (const directory of directories) {
      const data = await code.takeDataDirectory(directory);
      taken.push(data);
      const disk = ports.openDisk(directory);
      opened.push({ disk, store: data.store, clock: ports.clock, random: new code.CryptoRandom(), onFatal });
    }
    const shards =
      identities[0] === undefined
        ? [await replaySingle(code, opened[0] as Opened)]
        : await replayCluster(build, opened, nodes);
    for (const shard of shards) requireWholeLog(shard, shard.machine);
    await use(shards);
  } finally {
    for (const data of taken) await data.release();
  }
}

function onFatal(error: unknown): void {
  throw error;
}

/** A single server of f026acd was no cluster, and had a log of its own kind. */
async function replaySingle(code: OldCode, opened: Opened): Promise<OldShard> {
  const closers: (() => unknown)[] = [];
  const add = (_name: string, close: () => unknown): void => void closers.push(close);
  try {
    const { wal, segments } = await code.openNodeLogFiles({ ...opened, closers: { add } });
    const machine = new code.CounterMachine({});
    await code.loadMachine(opened.store, machine);
    const storedPosition = machine.appliedLsn;
    const groups = segments.map((each) => ({
      ...each,
      group: each.engine === "local" ? Number(each.parameters) : undefined,
    }));
    const { missing } = await code.replayShard(wal, groups, machine);
    return { shard: 0, machine, storedPosition, missing };
  } finally {
    for (const close of closers) await close();
  }
}

async function replayCluster(
  { commit, code }: OldBuild,
  opened: readonly Opened[],
  given: ReadonlySet<number | undefined>,
): Promise<readonly OldShard[]> {
  const recoveries: OldRecovery[] = [];
  const pasts = opened.length > 1 && commit !== "5c64e61b" ? notePasts(code) : new Map<OldMachine, Past>();
  // Only 5c64e61b can tell the records of a deposed leader from later ones.
  if (commit === "5c64e61b")
    recoveries.push(await code.recoverCluster({ ...opened[0], others: opened.slice(1), isConfirmed: false }));
  else for (const each of opened) recoveries.push(await code.recoverCluster({ ...each, isMeant: false }));
  for (const recovery of recoveries) requireAllNodes(code, recovery, given);
  const copies = recoveries.flatMap(({ shards }) => shards);
  const known = recoveries.map(
    ({ shards, elsewhere = [] }) => new Set([...shards, ...elsewhere].map(({ shard }) => shard)),
  );
  const numbers = [...new Set(known.flatMap((each) => [...each]))].sort((left, right) => left - right);
  if (known.some(({ size }) => size < numbers.length)) throw unsettled("the nodes disagree on the shards");
  return numbers.map((number) => {
    const own = copies.filter(({ shard }) => shard === number);
    const best = own.find((copy) => own.every((other) => continues(copy, other, pasts)));
    if (best === undefined) throw unsettled(`no node is known to have all changes of shard ${number}`);
    for (const copy of own) requireWholeLog(copy, best.machine);
    best.machine.abandonMerge?.();
    return best;
  });
}

/** The hashes of the states that a machine has had, by position. */
type Past = Map<number, string>;

function notePasts({ CounterMachine: { prototype } }: OldCode): ReadonlyMap<OldMachine, Past> {
  const pasts = new Map<OldMachine, Past>();
  // oxlint-disable-next-line typescript/unbound-method -- It is called with its machine.
  const { apply } = prototype;
  prototype.apply = function (this: OldMachine, position, record) {
    pasts.set(this, (pasts.get(this) ?? new Map<number, string>()).set(this.appliedLsn, this.stateHash()));
    return apply.call(this, position, record);
  };
  return pasts;
}

/** True if `copy` has every record of `other` that may have been acknowledged, also those in its checkpoint. */
function continues(copy: OldShard, { machine: other }: OldShard, pasts: ReadonlyMap<OldMachine, Past>): boolean {
  const { machine, storedPosition } = copy;
  if (machine === other || other.appliedLsn <= storedPosition) return true;
  const hash =
    machine.appliedLsn === other.appliedLsn ? machine.stateHash() : pasts.get(machine)?.get(other.appliedLsn);
  return hash === other.stateHash();
}

/** Any node may be the only one that has both an acknowledged change and the rest of its log. */
function requireAllNodes(code: OldCode, recovery: OldRecovery, given: ReadonlySet<number | undefined>): void {
  const first = recovery.shards.find(({ shard }) => shard === 0);
  const roster = first && (systemEntry(first.machine.state, "roster") as { nodes: readonly OldNode[] } | undefined);
  const listed = (recovery.inherited?.registry ?? roster)?.nodes ?? [];
  const all = new Set([...recovery.oldVoters.map((member) => code.nodeOf(member)), ...listed.map(({ node }) => node)]);
  const lacking = [...all].filter((node) => !given.has(node));
  if (lacking.length === 0) return;
  const names = lacking.map((node) => listed.find((each) => each.node === node)?.name ?? `node ${node}`);
  throw invalidConfiguration(
    `this is one node of a cluster, and acknowledged changes may be only on ${names.join(", ")}. Stop all nodes, and add ` +
      "the data directory of each with --also DIR. If a node is lost, remove it from the cluster with the old build first",
  );
}

function requireWholeLog({ shard, missing }: OldShard, { appliedLsn }: OldMachine): void {
  // A part on the engine "local" is in the directory of another node.
  if (missing === undefined || missing.engine === "local" || (missing.end ?? Infinity) - 1 <= appliedLsn) return;
  throw invalidConfiguration(
    `the log of shard ${shard} is in ${missing.engine}, which a migration does not read. With the old build, move it to the ` +
      "nodes' disks (quipu engine switch) and stop them with SIGTERM, or create a backup and migrate that",
  );
}

function unsettled(what: string): Error {
  return invalidConfiguration(`${what}. Run the old cluster without clients for a minute, stop it, and try again`);
}

/** Returns a JSON document that the cluster keeps in the first shard. */
export function systemEntry({ counters }: OldState, name: string): unknown {
  const id = counters.find(systemDatabase, Buffer.from(name));
  return id < 0 ? undefined : JSON.parse(Buffer.from(counters.content(id).value as Uint8Array).toString());
}
