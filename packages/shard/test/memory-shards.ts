/**
 * Several shards in memory: one replica each, on a log that the test can delay, all on one clock that the test
 * controls.
 */
import { type AnnouncedMerge, ShardMap, type SlotSet } from "@quipu/routing";
import { CounterMachine, type MachineOptions, type MergeStep } from "@quipu/state";
import { Replica, type ReplicaLimits, type ShardSet } from "../src/mod.ts";
import type { SplitApplied, ReturnedRequest } from "../src/replica/returned-requests.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ScriptedLog } from "./scripted-log.ts";

export interface MemoryShards extends ShardSet {
  readonly clock: ManualClock;
  /** By shard, like the next two. */
  readonly replicas: readonly Replica[];
  readonly machines: readonly CounterMachine[];
  readonly logs: readonly ScriptedLog[];
  /** Broken invariants; tests expect none. */
  readonly fatal: readonly unknown[];
  handler(shard: number): Replica;
  /** Appends a split of the shard to its log. */
  split(shard: number, leaving: SlotSet): void;
  /** Merges two shards that have no request in flight. */
  merge(source: number, target: number): Promise<void>;
  /** Set by the router. Gets the requests that were in flight when a shard was split. */
  sendAgain: (returned: readonly ReturnedRequest[], slots: SlotSet) => void;
}

export interface MemoryShardsOptions {
  readonly limits?: Partial<ReplicaLimits>;
  readonly machine?: MachineOptions;
  /** True: other nodes may write to the logs too, as in a cluster. This is the default. */
  readonly isShared?: boolean;
}

/** Buffers the requests that arrive before there is a replica. */
class WaitingHandler {
  readonly #waiting: (() => void)[] = [];
  #replica: Replica | undefined;

  get machine(): CounterMachine | undefined {
    return this.#replica?.machine;
  }

  readonly summary = { databases: [], logTimeMs: 0 };

  stampNowMs(): number {
    return this.#replica?.stampNowMs() ?? 0;
  }

  submit(...request: Parameters<Replica["submit"]>): void {
    if (this.#replica !== undefined) this.#replica.submit(...request);
    else this.#waiting.push(() => this.submit(...request));
  }

  open(replica: Replica): void {
    this.#replica = replica;
    for (const submit of this.#waiting) submit();
  }
}

/** Starts `count` shards with equal numbers of slots. `clock.settle()` lets them work until nothing is left to do. */
export async function memoryShards(count: number, options: MemoryShardsOptions = {}): Promise<MemoryShards> {
  const clock = new ManualClock();
  const fatal: unknown[] = [];
  const logs = Array.from({ length: count }, () => new ScriptedLog());
  const machines = logs.map(() => new CounterMachine(options.machine));
  const handlers: (Replica | WaitingHandler)[] = [];
  let map = ShardMap.even(count);

  const replicaOf = (shard: number): Replica =>
    new Replica({
      log: logs[shard] as ScriptedLog,
      machine: machines[shard] as CounterMachine,
      clock,
      identity: { node: 1, incarnation: 1 },
      isShared: options.isShared ?? true,
      ...(options.limits === undefined ? {} : { limits: options.limits }),
      onSplit: (applied) => divided(applied),
      onFatal: (error) => fatal.push(error),
    });
  const replicas = logs.map((_, shard) => replicaOf(shard));
  handlers.push(...replicas);

  const divided = ({ split: { child, base, leaving, staying }, returned, child: state }: SplitApplied): void => {
    const handler = new WaitingHandler();
    handlers[child] = handler;
    map = map.divide(child);
    shards.sendAgain(returned, leaving.with(staying));
    void state.then(async (machine) => {
      machines[child] = machine as CounterMachine;
      const log = new ScriptedLog(base);
      logs[child] = log;
      const replica = replicaOf(child);
      replicas[child] = replica;
      await replica.start();
      log.automatic = logs[0]?.automatic ?? true;
      handler.open(replica);
    });
  };

  const shards: MemoryShards = {
    get map() {
      return map;
    },
    clock,
    replicas,
    machines,
    logs,
    fatal,
    handler: (shard) => handlers[shard] as Replica,
    split(shard, leaving) {
      const staying = map.slotsOf(shard).without(leaving);
      map = map.announce(shard, leaving);
      const { child, epoch } = map.splitOf(shard) as NonNullable<ReturnType<ShardMap["splitOf"]>>;
      const command = { type: "split", child, epoch, base: epoch * 2 ** 36, leaving, staying } as const;
      replicas[shard]?.submit(new RecordingCaller(), 0, { type: "write", command });
    },
    async merge(source, target) {
      const announced = map.announceMerge(source, target, 0);
      const merge = announced.mergeOf(source) as AnnouncedMerge;
      const send = (shard: number, step: MergeStep): Promise<void> => {
        replicas[shard]?.submit(new RecordingCaller(), 0, { type: "write", command: { type: "merge", merge, step } });
        return clock.settle();
      };
      const machine = machines[source] as CounterMachine;
      const all = machine.beginExport(merge.sourceSlots);
      await send(target, { type: "begin", attempt: 1 });
      for (; !machine.isFrozen; clock.advance(50))
        await send(source, { type: "freeze", flushes: all.flushes, rulesVersion: machine.rules.list.version });
      const last = { attempt: 1, number: 1, timeMs: machine.logTimeMs, mayRefuse: false, isLast: all.fill(2 ** 21) };
      await send(target, { type: "import", ...last, ...all.origin, entries: all.take(Infinity) });
      map = announced.decideMerge(merge.id, "certain").join(merge.id);
    },
    sendAgain: () => undefined,
  };
  const started = Promise.all(replicas.map((replica) => replica.start()));
  await clock.settle();
  await started;
  return shards;
}
