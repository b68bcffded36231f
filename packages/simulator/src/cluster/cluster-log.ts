/**
 * Wraps the virtual log that a replica uses, to check it and to delay its deliveries. Every delivery first goes into
 * one history for all nodes, which checks that a position has the same record everywhere (StateMachineSafety).
 */
import { type Lsn, QuipuError, type Random } from "@quipu/core";
import type { Appended, Chain, LogDelivery, LogletName, Subscription, Tail, VirtualLog } from "@quipu/log";
import { check } from "../failure.ts";
import type { RecordHistory } from "../model/record-history.ts";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import { isSameBytes } from "../text.ts";
import type { AppendChecker } from "./append-checker.ts";
import type { ChainChecker } from "./chain-checker.ts";
import type { EngineFaults } from "./engine-faults.ts";

export interface ClusterLogOptions {
  readonly inner: VirtualLog;
  readonly history: RecordHistory;
  readonly scheduler: Scheduler;
  readonly incarnation: ProcessIncarnation;
  readonly random: Random;
  readonly deliveryDelayUsMax: number;
  /** The faults to inject into appends. Undefined for none. */
  readonly faults: EngineFaults | undefined;
  /** The checker of the shard's chain, which knows the committed records. */
  readonly chain: ChainChecker;
  readonly appends: AppendChecker;
  /** Called when the node says that its state is durable up to `upTo`. */
  readonly checkpointed: (upTo: number) => void;
  /** Returns the position up to which this node's store would have the state after a crash right now. */
  readonly stateUpTo: () => number;
  /** True if a crash right now would lose this split child, because no other node has it either. */
  readonly wouldLose: (child: number) => boolean;
  readonly guard: (action: () => void) => void;
}

/** The number of recent appends with whose positions a new append is compared. */
const appendsRemembered = 16;

export class ClusterLog implements VirtualLog {
  readonly #options: ClusterLogOptions;
  #calls = 0;
  readonly #appended = new Map<number, number>();

  constructor(options: ClusterLogOptions) {
    this.#options = options;
  }

  /**
   * Appends, and checks that acknowledged records are committed and that appends are in the log in the order of the
   * calls.
   */
  append(records: readonly Uint8Array[]): Promise<Appended> {
    const { inner, incarnation, guard, chain, appends, faults } = this.#options;
    const call = ++this.#calls;
    appends.called(records);
    const appending = faults === undefined ? inner.append(records) : faults.append(inner, records);
    appending.then(
      ({ first, last }) => {
        if (!incarnation.alive) return;
        guard(() => {
          for (let position = first as number; position <= last; position++) {
            const record = chain.recordAt(position);
            check(
              record === "unknown" ||
                (record !== undefined && isSameBytes(record, records[position - first] as Uint8Array)),
              "acknowledged-lost",
              () => `an append is acknowledged at ${position}, where ${record?.length} other bytes are committed`,
            );
          }
          this.#checkOrder(call, first);
        });
      },
      (error: unknown) => {
        const isRefused = error instanceof QuipuError && error.outcome === "definite";
        if (incarnation.alive && isRefused) guard(() => appends.refused(records));
      },
    );
    return appending;
  }

  #checkOrder(call: number, first: number): void {
    for (const [other, at] of this.#appended) {
      check(
        other < call === at < first,
        "log-order",
        () => `append ${call} of a caller stands at ${first}, append ${other} at ${at}`,
      );
    }
    this.#appended.set(call, first);
    if (this.#appended.size > appendsRemembered) this.#appended.delete(call - appendsRemembered);
  }

  tail(): Promise<Tail> {
    return this.#options.inner.tail();
  }

  tailNow(): Tail | undefined {
    return this.#options.inner.tailNow();
  }

  read(from: Lsn, onDelivery: (delivery: LogDelivery) => void): Subscription {
    const { inner, scheduler, incarnation, random, deliveryDelayUsMax, guard } = this.#options;
    let closed = false;
    let next: number = from;
    const waiting: LogDelivery[] = [];
    const subscription = inner.read(from, (delivery) => {
      if (!incarnation.alive) return;
      guard(() => (next = this.#delivered(next, delivery)));
      if (deliveryDelayUsMax === 0) {
        onDelivery(delivery);
        return;
      }
      waiting.push(delivery);
      scheduler.schedule(random.below(deliveryDelayUsMax), incarnation, () => {
        const due = waiting.shift();
        if (!closed && due !== undefined) onDelivery(due);
      });
    });
    return {
      close: (): void => {
        closed = true;
        subscription.close();
      },
    };
  }

  /** Checks that a delivery has only committed records and skips none. Returns the next expected position. */
  #delivered(next: number, delivery: LogDelivery): number {
    const { history, chain, appends } = this.#options;
    if (delivery.type === "gap") {
      // Damaged records are a part of the history, even if no reader has got them yet.
      for (let position = next; delivery.damage !== undefined && position <= delivery.trimmedUpTo; position++) {
        const record = chain.recordAt(position);
        if (record instanceof Uint8Array) history.observe(position, record);
      }
      return Math.max(next, delivery.trimmedUpTo + 1);
    }
    const { first, records } = delivery;
    for (
      let position = next;
      position < first;
      position = Math.max(position + 1, chain.segmentAt(position)?.jumpsTo ?? 0)
    ) {
      const left = chain.recordAt(position);
      check(
        left === undefined || left === "unknown",
        "log-order",
        () => `a reader is not given the record ${position}`,
      );
    }
    check(first >= next, "log-order", () => `a reader is given ${first} after ${next - 1}`);
    records.forEach((record, i) => {
      const committed = chain.recordAt(first + i);
      check(
        committed === "unknown" || (committed !== undefined && isSameBytes(committed, record)),
        "record-changed",
        () => `a reader is given a record at ${first + i} that is not committed there`,
      );
      appends.stands(first + i, record);
      history.observe(first + i, record);
    });
    return first + records.length;
  }

  /** Trims the log, after checking that the state up to `upTo` is durable on this node. */
  trim(upTo: Lsn): Promise<void> {
    const { inner, incarnation, guard, history, stateUpTo, wouldLose, checkpointed } = this.#options;
    if (incarnation.alive) {
      guard(() => {
        const stored = stateUpTo();
        check(stored >= upTo, "trimmed-too-far", () => `trimmed to ${upTo}, the state on disk ends at ${stored}`);
        const lost = history.childrenUpTo(upTo).filter(wouldLose);
        check(lost.length === 0, "trimmed-too-far", () => `trimmed to ${upTo}, and no store has shard ${lost.join()}`);
        checkpointed(upTo);
      });
    }
    return inner.trim(upTo);
  }

  replication(): ReturnType<NonNullable<VirtualLog["replication"]>> {
    return this.#options.inner.replication?.();
  }

  chain(): Chain {
    return this.#options.inner.chain();
  }

  reconfigure(engine: string, instead?: LogletName): Promise<Chain> {
    return this.#options.inner.reconfigure(engine, instead);
  }

  dropTrimmed(): Promise<void> {
    return this.#options.inner.dropTrimmed();
  }

  needsRollover(): boolean {
    return this.#options.inner.needsRollover();
  }

  finishSealedChain(): Promise<void> {
    return this.#options.inner.finishSealedChain();
  }

  close(): Promise<void> {
    return this.#options.inner.close();
  }
}
