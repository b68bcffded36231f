/** A machine outside the simulated cluster, on which a copy of its data becomes a new cluster of one node. */
import {
  adoptCluster,
  restoreBackup,
  type RestoreBackupOptions,
  type RestoreReport,
  restoreStates,
} from "@quipu/backup";
import {
  ClusterHandler,
  type ClusterMembership,
  ClusterNode,
  drawCluster,
  importCluster,
  type ImportOptions,
  prepareAlone,
} from "@quipu/cluster";
import { QuipuError, type Random, sleep } from "@quipu/core";
import type { WriteAheadLogLimits } from "@quipu/log";
import { keySlot } from "@quipu/routing";
import type { RequestHandler } from "@quipu/shard";
import type { Command, CounterMachine, OutcomeValue } from "@quipu/state";
import { SimulatedClock, WallClock } from "../clock.ts";
import { HostDisks } from "../cluster/host-disks.ts";
import type { LoadOptions } from "../cluster/load.ts";
import { ModelEnsemble } from "../external/model-service.ts";
import { check } from "../failure.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { WatchedStore } from "../state-store.ts";
import { outcomeText } from "../text.ts";
import { type Answer, CallbackCaller, isRetriable } from "../workloads/asker.ts";
import { invoiceSkip } from "../workloads/invoices.ts";
import { itemsOf, named, numberOf } from "../workloads/workload.ts";
import { enterAlone } from "./lone-node.ts";

/** A node that serves on a spare machine. */
export interface SpareNode {
  readonly handler: RequestHandler;
  /** The state machines, indexed by shard. */
  readonly machines: readonly CounterMachine[];
  readonly shardOf: (key: Uint8Array) => number;
}

const retryMs = 200;
/** One restore in this many lets the fencing tokens of all 16,384 slots jump, which takes far longer than all the rest. */
const restoresPerTokenJump = 50;

export class SpareMachine {
  readonly disks: HostDisks;
  readonly random: Random;
  /** The clock of the present process. */
  clock: SimulatedClock;
  readonly #options: LoadOptions;
  /** The place of the new cluster. Undefined if that is the data directory. */
  readonly #datastore: ModelEnsemble | undefined;
  #incarnation: ProcessIncarnation = { alive: true };
  #powerCut: { operations: number; readonly onCut: () => void } | undefined;

  constructor(options: LoadOptions, random: Random, hasDatastore: boolean = false) {
    this.#options = options;
    this.random = random;
    this.clock = this.#newClock();
    this.disks = new HostDisks({
      split: () => random,
      keeps: options.swarm.crashKeeps,
      complete: (action) => this.complete(action),
      onSync: () => undefined,
    });
    this.#datastore = hasDatastore ? new ModelEnsemble({ clock: this.#newClock({ alive: true }), random }) : undefined;
  }

  #newClock(incarnation: ProcessIncarnation = this.#incarnation): SimulatedClock {
    const { scheduler } = this.#options;
    return new SimulatedClock(scheduler, new WallClock(scheduler), incarnation, this.random);
  }

  get wal(): Partial<WriteAheadLogLimits> {
    const { segmentBytes, frameBytesMax, hardStateBytesMax } = this.#options.swarm;
    return { segmentBytes, frameBytesMax, hardStateBytesMax, groupsMax: 32 };
  }

  /** Completes an I/O operation, unless the power fails first. It takes no time, so that it costs the run no event. */
  complete(action: () => void): void {
    const incarnation = this.#incarnation;
    queueMicrotask(() => {
      const cut = this.#powerCut;
      if (!incarnation.alive) return;
      if (cut === undefined || cut.operations-- > 0) return action();
      this.crash();
      // The next process starts when the last one has nothing left to do.
      this.clock.endOfTurn(cut.onCut);
    });
  }

  /** Cuts the power, which ends the process. The next one may start at once. */
  crash(): void {
    this.#powerCut = undefined;
    this.#incarnation.alive = false;
    this.#incarnation = { alive: true };
    this.clock = this.#newClock();
    this.disks.crash();
  }

  /** Waits for `action`, but cuts the power after this many I/O operations. Resolves to undefined in that case. */
  untilPowerCut<Result>(operations: number, action: Promise<Result>): Promise<Result | undefined> {
    const cut = new Promise<undefined>((resolve) => (this.#powerCut = { operations, onCut: () => resolve(undefined) }));
    return Promise.race([action, cut]).finally(() => (this.#powerCut = undefined));
  }

  /** Empties the data directory, and restores a backup into it, or into the datastore. That may be repeated. */
  async restore(
    what: Pick<RestoreBackupOptions, "backup" | "skip" | "mayRaiseLevel" | "later" | "isComplete">,
  ): Promise<RestoreReport> {
    this.disks.wipe();
    const { clock, random, disks } = this;
    const ports = { disk: disks.disk, store: new WatchedStore(disks.disk, { random }), clock, random };
    const keepsLocks = !random.chance(1, restoresPerTokenJump);
    try {
      if (this.#datastore === undefined) return await restoreBackup({ ...what, ...ports, keepsLocks });
      const states = await restoreStates({ ...what, ...ports, keepsLocks });
      const cluster = await importCluster({ ...this.#connect(this.#datastore), standbyOf: "the cluster" }, states);
      return { ...states.report, cluster };
    } finally {
      await ports.store.close();
      if (this.#datastore !== undefined) disks.wipe();
    }
  }

  /** Loads a dump into this machine's datastore, and adopts it. The first attempt may meet a power cut. */
  async adopt(dump: ModelEnsemble): Promise<void> {
    const datastore = this.#datastore as ModelEnsemble;
    datastore.replaceBy(dump);
    const attempt = async (): Promise<unknown> => {
      this.disks.wipe();
      const store = new WatchedStore(this.disks.disk, { random: this.random });
      const choices = { skip: invoiceSkip, mayRaiseLevel: true, keepsLocks: true };
      const report = await adoptCluster({ ...this.#connect(datastore), store, ...choices });
      await store.close();
      return report;
    };
    if ((await this.untilPowerCut(this.random.below(400), attempt())) === undefined) await attempt();
    this.disks.wipe();
  }

  #connect(datastore: ModelEnsemble): ImportOptions {
    const { clock, random } = this;
    const service = datastore.connect(undefined, { clock, isCutOff: () => false });
    const never = { isStopped: () => false, onWaiting: this.#options.fail };
    return { service, clock, random, newCluster: drawCluster(random), ...never };
  }

  /** Starts a node on the data directory. Without `member`, it finds its cluster there, as a single server does. */
  async startNode(member?: Pick<ClusterMembership, "cluster" | "node" | "bootstrap">): Promise<SpareNode> {
    const { clock, random, disks, wal } = this;
    const { swarm, fail } = this.#options;
    const ports = { disk: disks.disk, store: disks.store, clock, random, onFatal: fail };
    const service = this.#datastore && this.#connect(this.#datastore).service;
    const membership = member ?? (await (service ? enterAlone({ ...ports, service }) : prepareAlone(ports)));
    const bytesMax = swarm.frameBytesMax / 4;
    const settings = {
      wal,
      raft: { appendBytesMax: bytesMax, persistBytesMax: bytesMax, core: { messageBytesMax: bytesMax } },
    };
    const node = new ClusterNode({ ...ports, ...membership, settings, initialEngine: "local" });
    await node.start();
    const { handler } = new ClusterHandler({ node, clock, random, protocol: swarm.protocol });
    const { map } = node.shards;
    const machines: CounterMachine[] = [];
    for (const [shard, { machine }] of node.openShards?.entries() ?? []) machines[shard] = machine;
    return { handler, machines, shardOf: (key) => map.shardOf(keySlot(key)) };
  }

  /** Reads the keys at one moment. That waits until the node has resolved the transactions that were open on them. */
  async read({ handler }: SpareNode, keys: readonly Uint8Array[]): Promise<readonly number[]> {
    return itemsOf(await this.ask(handler, { type: "getMany", database: 0, keys })).map(numberOf);
  }

  /** Checks that the node accepts a change, and that it is the `count`th one of this kind. */
  async checkWrite({ handler }: SpareNode, count: number = 1): Promise<void> {
    const outcome = await this.ask(handler, { type: "add", ...named("new cluster"), delta: 1 });
    const text = (): string => `addition ${count} in a new cluster answered ${outcomeText(outcome)}`;
    check(numberOf(outcome) === count, "acknowledged-lost", text);
  }

  async ask(handler: RequestHandler, command: Command): Promise<OutcomeValue> {
    for (;;) {
      const answer = await new Promise<Answer>((resolve) =>
        handler.submit(new CallbackCaller(resolve, undefined), 0, { type: "write", command }),
      );
      if (answer instanceof QuipuError && answer.code !== "ABORTED") throw answer;
      if (!(answer instanceof QuipuError) && !isRetriable(answer)) return answer;
      await sleep(this.clock, retryMs);
    }
  }
}
