/**
 * Makes the state with which a recovered shard goes on, from this node's checkpoint and its part of the old log
 * (docs/design/shard-recovery.md#the-new-state). No replica of the shard runs meanwhile.
 */
import { invariant, lsn, QuipuError, type Random } from "@quipu/core";
import type { ShardMap, ShardSplit } from "@quipu/routing";
import { splitState, type VotersClocks } from "@quipu/shard";
import {
  ApplyFailure,
  CounterMachine,
  jumpOverLostChanges,
  type MachineOptions,
  recoveryWriter,
  version2Level,
} from "@quipu/state";
import { loadMachine, pausesOf, type StateStore, writeCheckpoint } from "@quipu/store";
import { readOpenChain } from "../logs/surviving-log.ts";
import type { RecoveryRequest } from "../topology/placement.ts";
import type { FinishRecovery } from "../topology/shard-recovery.ts";
import type { ClusterControllerContext } from "./controller-context.ts";

export interface RecoveredStateOptions extends ClusterControllerContext {
  readonly store: StateStore;
  readonly random: Random;
  readonly machine: MachineOptions | undefined;
  readonly votersClocks: VotersClocks | undefined;
  readonly isClosed: () => boolean;
}

type States = FinishRecovery["states"];

/** The other shards of the node get their turn after this much work. */
const pace = { sliceMs: 2, pauseMs: 0 };
/** The number of entries hashed between two looks at the clock. */
const entriesPerStep = 1_000;
/** The number of records whose blocks are read together, so that applying them does not block on the disk. */
const recordsPerBatch = 16;

/**
 * Stores the new state of a shard, and of its children among the shards `own`. Rejects with a QuipuError if the copy
 * cannot be used; the old state then stays.
 */
export async function storeRecoveredStates(
  shard: number,
  own: readonly number[],
  options: RecoveredStateOptions,
): Promise<States> {
  try {
    const states = await new RecoveredState(shard, own, options).store(undefined);
    if (states.length === 0) throw new QuipuError("NOT_FOUND", "this node has no copy of it");
    return states;
  } catch (cause) {
    if (!(cause instanceof ApplyFailure)) throw cause;
    throw new QuipuError("REPLICA_STOPPED", `its copy cannot be replayed: ${cause.message}`, { cause });
  }
}

/** The state of a child as its parent's split has made it. */
interface Inheritance {
  readonly machine: CounterMachine;
  /** False if the copy ends before the split, so that the child's log does not fit this state. */
  readonly isLogged: boolean;
}

class RecoveredState {
  readonly #shard: number;
  readonly #own: readonly number[];
  readonly #options: RecoveredStateOptions;
  readonly #map: ShardMap;
  readonly #request: RecoveryRequest;
  readonly #endSlice: () => Promise<void> | undefined;
  readonly #children = new Map<number, Inheritance>();

  constructor(shard: number, own: readonly number[], options: RecoveredStateOptions) {
    const [{ map }, { recovery }] = [options.topology, options.topology.placementOf(shard)];
    invariant(map !== undefined, "a cluster without shards recovers one");
    if (recovery?.survivor !== options.member)
      throw new QuipuError("ABORTED", "another copy was chosen in the meantime");
    this.#shard = shard;
    this.#own = own;
    this.#options = options;
    this.#map = map;
    this.#request = recovery;
    this.#endSlice = pausesOf(options.clock, () => pace);
  }

  /** Resolves to the stored states. There are none if this node has no copy of the shard. */
  async store(inheritance: Inheritance | undefined): Promise<States> {
    const [shard, { store }] = [this.#shard, this.#options];
    const stored = (await store.manifest(shard))?.position ?? 0;
    // An earlier pass has stored the new state already (L2).
    if (stored >= this.#request.jumpsTo) return [...(await this.#storeChildren()), { shard, position: stored }];
    if (stored === 0 && inheritance === undefined && this.#map.originOf(shard) !== undefined) return [];
    const { machine, isLogged } = (stored === 0 ? inheritance : undefined) ?? (await this.#load());
    if (isLogged) await this.#replay(machine);
    await this.#catchUpWithMap(machine);
    // The children go first, because the old state of this shard may be the only one with their keys.
    const children = await this.#storeChildren();
    await this.#adjust(machine);
    for (; machine.hashPendingCount > entriesPerStep; await this.#pause()) machine.hashChanges(entriesPerStep);
    await writeCheckpoint(store, shard, machine, { pause: this.#endSlice });
    return [...children, { shard, position: machine.appliedLsn }];
  }

  async #storeChildren(): Promise<States> {
    const states: States[] = [];
    for (const { child } of this.#splits.filter((split) => this.#own.includes(split.child)))
      states.push(await new RecoveredState(child, this.#own, this.#options).store(this.#children.get(child)));
    this.#children.clear();
    return states.flat();
  }

  /** The splits of the shard, including an announced one. */
  get #splits(): readonly ShardSplit[] {
    return [...this.#map.past, ...this.#map.splits].filter(({ shard }) => shard === this.#shard);
  }

  async #load(): Promise<Inheritance> {
    const { store, random, machine: options } = this.#options;
    const machine = new CounterMachine({ seed: random.uint32(), ...options });
    await loadMachine(store, this.#shard, machine, { onProgress: () => this.#throwIfClosed() });
    return { machine, isLogged: true };
  }

  async #replay(machine: CounterMachine): Promise<void> {
    const [shard, { groups, topology, shards }] = [this.#shard, this.#options];
    const segments = topology.state.chainOf(shard)?.segments ?? [];
    const { records, gap } = await readOpenChain(groups, segments, machine.appliedLsn);
    if (gap !== undefined) return;
    for (const [at, [position, record]] of records.entries()) {
      await this.#workOffBacklog(machine);
      if (at % recordsPerBatch === 0)
        await machine.readAheadAll(records.slice(at, at + recordsPerBatch).map(([, each]) => each));
      machine.apply(position, shards.markVoided(shard, position, record));
      await this.#divide(machine, true);
      await this.#pause();
    }
  }

  /** Makes the splits that the copy lacks. The other nodes may route by them already. */
  async #catchUpWithMap(machine: CounterMachine): Promise<void> {
    const [shard, map] = [this.#shard, this.#map];
    // The merge begins again, if it is still wanted. A frozen source never thaws (M6).
    if (!machine.isFrozen) machine.abandonMerge();
    while (machine.epoch < (map.splitOf(shard)?.epoch ?? map.epochOf(shard))) {
      const split = this.#splits.find(({ epoch }) => epoch === machine.epoch + 1);
      if (split === undefined) throw new QuipuError("NOT_FOUND", lacksMergeText(shard));
      const { child, epoch, leaving } = split;
      const later = this.#splits.filter((each) => each.epoch > epoch);
      const slots = machine.slots ?? later.reduce((all, each) => all.with(each.leaving), map.slotsOf(shard));
      const [staying, base] = [slots.without(leaving), lsn(machine.appliedLsn + 2)];
      recoveryWriter(machine).write([{ type: "split", child, epoch, base, leaving, staying }]);
      if (machine.epoch !== epoch)
        throw new QuipuError("ABORTED", "its copy ends during a transaction on a hold and cannot be split");
      await this.#divide(machine, false);
    }
  }

  /** Carries out the split that the last record has begun, if any. */
  async #divide(machine: CounterMachine, isLogged: boolean): Promise<void> {
    const number = machine.stateSplit?.split.child;
    if (number === undefined) return;
    const child = await splitState(machine, this.#options.clock, this.#options.isClosed);
    this.#throwIfClosed();
    if (child !== undefined && this.#own.includes(number)) this.#children.set(number, { machine: child, isLogged });
  }

  async #adjust(machine: CounterMachine): Promise<void> {
    const { clock, votersClocks } = this.#options;
    // The jumps may move log time, which one wrong clock must not do.
    const [wallMs, baseMs] = [clock.wallMs(), clock.monotonicMs()];
    const offsetMs = votersClocks?.medianOffsetMs(machine.logTimeMs - baseMs, wallMs - baseMs) ?? wallMs - baseMs;
    // The upgrade may have been finished after the copy's last record.
    const mayRaiseLevel = this.#options.topology.featureLevel >= version2Level;
    const rules = this.#options.shards.find(0)?.machine.rules.list;
    const jumps = { ...this.#request, mayRaiseLevel, rules, nowMs: Math.floor(baseMs + offsetMs) };
    const work = jumpOverLostChanges(machine, this.#map.slotsOf(this.#shard), jumps);
    while (work.next().done !== true) await this.#pause();
  }

  async #workOffBacklog(machine: CounterMachine): Promise<void> {
    for (; machine.hasBacklog; await this.#pause()) machine.workOffBacklog(entriesPerStep);
  }

  async #pause(): Promise<void> {
    await this.#endSlice();
    this.#throwIfClosed();
  }

  #throwIfClosed(): void {
    if (this.#options.isClosed()) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
  }
}

export function lacksMergeText(shard: number): string {
  return `the copy of shard ${shard} ends before another shard was merged into it, so it lacks that shard's keys`;
}
