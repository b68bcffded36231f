/**
 * Copies the disks of some nodes as a power cut would leave them: at random moments of the faults, and once the cluster
 * has healed. After the run, each copy is recovered as if all other nodes were lost, after up to three attempts that
 * power cuts have ended. It must keep what its nodes had applied from their disks, and its new cluster must serve.
 */
import { planRecovery, recoverInto, type RecoveryPlan } from "@quipu/backup";
import { clusterMetadataDirectory, IdentityRegister } from "@quipu/cluster";
import { type Disk, QuipuError, type Random, SeededRandom } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import { CounterMachine } from "@quipu/state";
import { loadMachine } from "@quipu/store";
import type { ClusterHost } from "../cluster/host.ts";
import type { LoadOptions } from "../cluster/load.ts";
import { check } from "../failure.ts";
import { SpareMachine } from "./spare-machine.ts";

/** The most events before each of the copies that are taken during the faults. */
const eventsBeforeCopies = [2_000, 8_000, 16_000] as const;
/** About the number of I/O operations with which a recovery writes each shard. */
const operationsPerShard = 16;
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
    const survivors = chosen.map((host) => this.#survivorOf(host));
    const name = `the recovery of nodes ${chosen.map(({ node }) => node).join()} as of ${scheduler.nowUs}`;
    if (survivors.length > 0) epilogue.add(name, () => this.#recover(name, survivors, isHealed));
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

  async #recover(name: string, survivors: readonly Survivor[], isHealed: boolean): Promise<void> {
    const { trace, effects } = this.#options;
    const sources = survivors.map(({ machine }, index) => ({ name: `source ${index}`, disk: machine.disks.disk }));
    const planned = await planRecovery(sources).catch((error: unknown) => {
      if (!(error instanceof QuipuError)) throw error;
      return error;
    });
    if (planned instanceof QuipuError || planned.elsewhere.length > 0) {
      const text = `${name} is refused: ${planned instanceof QuipuError ? planned.message : "shards are missing"}`;
      check(!isHealed, "recovery", () => text);
      return trace.add(text);
    }
    this.#checkKept(name, planned, survivors);
    const replayed = statesOf(planned.shards);
    trace.add(`${name}: ${replayed}`);
    // The jump of the fencing tokens writes an entry for each slot, which is too slow for every recovery.
    const isComplete = planned.isComplete || !this.#random.chance(1, 8);
    const planAgain = async (): Promise<RecoveryPlan> => {
      const again = await planRecovery(sources);
      check(statesOf(again.shards) === replayed, "recovery", () => `${name} finds other states the second time`);
      return { ...again, isComplete };
    };
    const tokens = planned.shards.map(({ machine }) => machine.highestToken);
    const machine = new SpareMachine(this.#options, this.#random);
    const { disks } = machine;
    const { cluster, plan } = await this.#recoverWithPowerCuts(machine, { ...planned, isComplete }, planAgain);
    const expected = statesOf(plan.shards);
    const stored = planned.shards.map(({ shard }) => ({ shard, machine: new CounterMachine() }));
    for (const each of stored) await loadMachine(disks.store, each.shard, each.machine);
    check(statesOf(stored) === expected, "recovery", () => `${name} has left ${statesOf(stored)}, not ${expected}`);
    for (const [at, { shard, position }] of planned.shards.entries()) {
      const { appliedLsn, highestToken } = (stored[at] as (typeof stored)[number]).machine;
      const isRight = isComplete ? appliedLsn === position : appliedLsn > position && highestToken > (tokens[at] ?? 0);
      check(isRight, "recovery", () => `${name} has left shard ${shard} at ${appliedLsn}, token ${highestToken}`);
    }
    if (!isComplete) trace.add(`${name} has jumped`);
    const { node } = planned.first.identity;
    const bootstrap = { type: "create", initialMembers: [node] } as const;
    await machine.checkWrite(await machine.startNode({ cluster, node, bootstrap }));
    machine.crash();
    effects.count(isHealed ? "healed cluster recovered" : "lost majority recovered");
    if (stored.some((shard) => shard.machine.hasImported)) effects.count("recovered across a merge");
  }

  /**
   * Resolves to the id of the new cluster, and the plan that was used. A node would start from a directory that has an identity, so an attempt that
   * has left one counts, even if the power has failed before its end. After any other, the operator empties the directory.
   */
  async #recoverWithPowerCuts(
    machine: SpareMachine,
    first: RecoveryPlan,
    planAgain: () => Promise<RecoveryPlan>,
  ): Promise<{ readonly cluster: number; readonly plan: RecoveryPlan }> {
    const { disks, random } = machine;
    for (let [plan, cuts] = [first, random.below(powerCutsMax + 1)]; ; plan = await planAgain(), cuts--) {
      const operations = cuts > 0 ? random.below(operationsPerShard * (1 + plan.shards.length)) : Infinity;
      disks.wipe();
      const done = await machine.untilPowerCut(
        operations,
        recoverInto(plan, { disk: disks.disk, store: disks.store, random }, { skip: 1_000, nowMs: 0 }),
      );
      machine.crash();
      const cluster = done ?? (await clusterOn(disks.disk));
      if (cluster !== undefined) return { cluster, plan };
      this.#options.effects.count("recovery repeated after a power cut");
    }
  }

  /** Checks the positions of the shards, and the states that are known to have only committed records. */
  #checkKept(name: string, { shards }: RecoveryPlan, survivors: readonly Survivor[]): void {
    const losesLog = this.#options.failpoints.copies === "recovery-without-log";
    for (const { shard, position: reached, storedPosition, lacksRest, machine } of shards) {
      const position = losesLog ? storedPosition : reached;
      const applied = Math.max(...survivors.map((survivor) => survivor.applied[shard] ?? 0));
      const text = (): string => `${name} ends shard ${shard} at ${position}, but ${applied} was applied and durable`;
      check(position >= applied || lacksRest, "recovery", text);
      const isCommitted = position === storedPosition || (survivors.length === 1 && position <= applied);
      if (isCommitted) this.#options.histories[shard]?.checkState(machine);
    }
  }
}

/** Returns the cluster in the identity of a data directory, if it has one. */
async function clusterOn(disk: Disk): Promise<number | undefined> {
  if (!(await disk.exists(clusterMetadataDirectory))) return undefined;
  return (await new IdentityRegister(await fileMetadataStore(disk, clusterMetadataDirectory)).load())?.cluster;
}

function statesOf(shards: readonly { readonly shard: number; readonly machine: CounterMachine }[]): string {
  return shards
    .map(({ shard, machine }) => `shard ${shard} at ${machine.appliedLsn} ${machine.stateHash()}`)
    .join(", ");
}
