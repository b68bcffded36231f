/**
 * Copies the disks of some nodes as a power cut would leave them: at random moments of the faults, and once the cluster
 * has healed. After the run, each copy is recovered as if all other nodes were lost, with power cuts during the
 * recovery. It must keep what its nodes had applied from their disks, and its new cluster must serve.
 */
import { recoverCluster, type RecoveryReport } from "@quipu/cluster";
import { QuipuError, type Random, SeededRandom } from "@quipu/core";
import type { ClusterHost } from "../cluster/host.ts";
import type { LoadOptions } from "../cluster/load.ts";
import { check } from "../failure.ts";
import { SpareMachine } from "./spare-machine.ts";

/** The most events before each of the copies that are taken during the faults. */
const eventsBeforeCopies = [2_000, 8_000, 16_000] as const;
/** About the number of I/O operations of a recovery, for each shard. */
const operationsPerShard = 60;
const powerCutsMax = 3;
/** An arbitrary constant that derives a separate random stream. */
const recoverySeed = 0x2ec0;

interface Survivor {
  readonly machine: SpareMachine;
  /** By shard, a position that the node had applied and had on its disk. */
  readonly applied: readonly (number | undefined)[];
}

export class Recoveries {
  readonly #options: LoadOptions;
  readonly #random: Random;
  /** The number of events until each of the next copies. */
  readonly #eventsLeft: number[];

  constructor(options: LoadOptions) {
    this.#options = options;
    this.#random = new SeededRandom((options.seed ^ recoverySeed) >>> 0);
    this.#eventsLeft = eventsBeforeCopies.map((events) => this.#random.below(events));
  }

  /** Called after each event of the faults. */
  afterEvent(): void {
    // Before the first record there is nothing to recover.
    if (this.#options.histories[0]?.length === 0) return;
    if (this.#eventsLeft[0] === undefined || this.#eventsLeft[0]-- > 0) return;
    this.#eventsLeft.shift();
    this.copy(false);
  }

  /** Takes a copy, which does not change the run. The copy of a healed cluster must not be refused. */
  copy(isHealed: boolean): void {
    const { hosts, swarm, epilogue, scheduler } = this.#options;
    const random = this.#random;
    const members = hosts.filter((host) => host.member !== undefined && !host.isRetired && !host.isUnsound);
    const first = random.below(Math.max(1, members.length));
    // Where shards move, few nodes seldom have all of them.
    const count = swarm.placements > 0 ? Math.max(1, members.length - (isHealed ? 0 : 2)) : 1 + random.below(2);
    const chosen = [...members.slice(first), ...members.slice(0, first)].slice(0, count);
    const [own, ...others] = chosen.map((host) => this.#survivorOf(host));
    const name = `the recovery of nodes ${chosen.map(({ node }) => node).join()} as of ${scheduler.nowUs}`;
    if (own !== undefined) epilogue.add(name, () => this.#recover(name, own, others, isHealed));
  }

  #survivorOf({ disks, process, isReachable }: ClusterHost): Survivor {
    const machine = new SpareMachine(this.#options, this.#random);
    machine.disks.copyFrom(disks);
    machine.crash();
    // A node may apply a record that is durable only on others.
    const views = isReachable ? process?.groups.map((group) => group.inspect()) : undefined;
    const isDurable = views?.every(({ persisted, delivered }) => persisted >= delivered) === true;
    const machines = isDurable ? (process?.machines ?? []) : [];
    return { machine, applied: machines.map((each, shard) => (process?.serves(shard) ? each?.appliedLsn : 0)) };
  }

  async #recover(name: string, own: Survivor, others: readonly Survivor[], isHealed: boolean): Promise<void> {
    const { trace, effects, fail, failpoints, swarm } = this.#options;
    const { machine } = own;
    const recover = (isConfirmed: boolean): Promise<RecoveryReport> => {
      const { disks, clock, random, wal } = machine;
      return recoverCluster({
        ...{ disk: disks.disk, store: disks.store, clock, random, wal, isConfirmed, onFatal: fail },
        others: others.map((other) => ({ disk: other.machine.disks.disk, store: other.machine.disks.store })),
        failpoint: failpoints.recovery,
      });
    };
    const planned = await recover(false).catch((error: unknown) => {
      if (!(error instanceof QuipuError)) throw error;
      return error;
    });
    if (planned instanceof QuipuError || planned.elsewhere.length > 0) {
      const text = `${name} is refused: ${planned instanceof QuipuError ? planned.message : "shards are missing"}`;
      // A recovery does not read an external service, which may have the record of a split or a merge.
      const lacksSplit = swarm.engines.includes("external") && text.includes("only a part of a split");
      check(!isHealed || lacksSplit, "recovery", () => text);
      return trace.add(text);
    }
    this.#checkKept(name, planned, [own, ...others]);
    for (const shard of planned.shards) shard.machine.abandonMerge();
    const expected = statesOf(planned);
    trace.add(`${name}: ${expected}`);
    for (let cuts = this.#random.below(powerCutsMax + 1); cuts > 0; cuts--) {
      await machine.untilPowerCut(this.#random.below(operationsPerShard * (1 + planned.shards.length)), recover(true));
    }
    await recover(true);
    machine.crash();
    // A repeated recovery reports what the store has.
    const stored = await recover(true);
    const isStored = stored.outcome === "already" && statesOf(stored) === expected;
    check(isStored, "recovery", () => `${name} has left ${statesOf(stored)} (${stored.outcome}), not ${expected}`);
    const { node, toCluster: cluster = 0 } = stored;
    const bootstrap = { type: "create", initialMembers: [node] } as const;
    await machine.checkWrite(await machine.startNode({ cluster, node, bootstrap }));
    machine.crash();
    effects.count(isHealed ? "healed cluster recovered" : "lost majority recovered");
    if (stored.shards.some((shard) => shard.machine.hasImported)) effects.count("recovered across a merge");
  }

  /** Checks the positions of the shards, and the states that are known to have only committed records. */
  #checkKept(name: string, { shards }: RecoveryReport, survivors: readonly Survivor[]): void {
    for (const { shard, position, storedPosition, missing, machine } of shards) {
      const applied = Math.max(...survivors.map((survivor) => survivor.applied[shard] ?? 0));
      const text = (): string => `${name} ends shard ${shard} at ${position}, but ${applied} was applied and durable`;
      check(position >= applied || missing !== undefined, "recovery", text);
      const isCommitted = position === storedPosition || (survivors.length === 1 && position <= applied);
      if (isCommitted) this.#options.histories[shard]?.checkState(machine);
    }
  }
}

function statesOf({ shards }: RecoveryReport): string {
  const states = shards.map(({ shard, position, machine }) => `shard ${shard} at ${position} ${machine.stateHash()}`);
  return states.sort().join(", ");
}
