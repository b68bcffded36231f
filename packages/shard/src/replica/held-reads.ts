/**
 * Linearizable reads that wait for prepared transactions (docs/design/transactions.md#reads). Another shard may already
 * show its part of such a transaction, so the read must not miss the part on this one. A read waits only for the
 * transactions that were prepared when it arrived, and delays no other caller. Reads of ended holds wait here for the disk.
 */
import { type Clock, QuipuError, withTimeout } from "@quipu/core";
import {
  clientDatabaseOf,
  type CounterMachine,
  eachKey,
  type Lookups,
  namesHold,
  type ReadOperation,
} from "@quipu/state";
import type { Caller } from "../requests/caller.ts";

/**
 * The longest wait of a read, the same as that of a write. The transactions of a dead coordinator end sooner than this.
 */
export const heldReadMsMax = 5_000;

interface HeldRead {
  readonly operation: ReadOperation;
  /** The machine's `preparedCount` when the read came. */
  readonly preparedCount: number;
  readonly untilMs: number;
  readonly end: (error?: QuipuError) => void;
}

interface HeldOfCaller {
  /** The oldest first. */
  reads: HeldRead[];
  /** The machine's `finishedCount` when all of them were checked last. */
  finishedCount: number;
}

export class HeldReads {
  readonly #machine: CounterMachine;
  readonly #clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly #onLate: () => void;
  readonly #byCaller = new Map<Caller, HeldOfCaller>();
  #cancelTimer: (() => void) | undefined;

  /** `onLate`: called after reads have ended outside a record, by the disk or by their deadline. */
  constructor(machine: CounterMachine, clock: Pick<Clock, "monotonicMs" | "setTimer">, onLate: () => void) {
    this.#machine = machine;
    this.#clock = clock;
    this.#onLate = onLate;
  }

  mustWait(operation: ReadOperation): boolean {
    return this.#machine.hasPreparedChange(operation);
  }

  /** Starts the lookups that the read needs now, except the `earlier` ones. Returns undefined if it needs no file. */
  lookUp(operation: ReadOperation, earlier?: Lookups): Lookups | undefined {
    return namesHold(operation) ? this.#machine.lookUp(operation, earlier) : undefined;
  }

  /** Calls `end` when the disk has answered, or with OVERLOADED after {@link heldReadMsMax}. */
  holdUntil(reading: Promise<unknown>, end: HeldRead["end"]): void {
    void withTimeout(this.#clock, heldReadMsMax, reading).then((read) => {
      const text = `the disk did not respond within ${heldReadMsMax} ms; retry on another node`;
      end(read === undefined ? new QuipuError("OVERLOADED", text) : undefined);
      this.#onLate();
    });
  }

  /**
   * Calls `end` when the transactions that are prepared now have finished, or with ABORTED after
   * {@link heldReadMsMax}.
   */
  hold(caller: Caller, operation: ReadOperation, end: HeldRead["end"]): void {
    const { preparedCount, finishedCount } = this.#machine;
    const held = this.#byCaller.get(caller) ?? { reads: [], finishedCount };
    this.#byCaller.set(caller, held);
    held.reads.push({ operation, preparedCount, untilMs: this.#clock.monotonicMs() + heldReadMsMax, end });
    this.#cancelTimer ??= this.#clock.setTimer(heldReadMsMax, () => this.#refuseLate());
  }

  /** Ends the caller's reads whose transactions have finished. Call it before the caller's next command is applied. */
  release(caller: Caller): void {
    const machine = this.#machine;
    const held = this.#byCaller.get(caller);
    if (held === undefined || held.finishedCount === machine.finishedCount) return;
    held.finishedCount = machine.finishedCount;
    this.#end(caller, held, ({ operation, preparedCount }) => !machine.hasPreparedChange(operation, preparedCount));
  }

  releaseAll(): void {
    for (const caller of this.#byCaller.keys()) this.release(caller);
  }

  /** Forgets all reads. Their callers get their replies in another way. */
  clear(): void {
    this.#byCaller.clear();
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }

  #end(caller: Caller, held: HeldOfCaller, isOver: (read: HeldRead) => boolean, error?: QuipuError): void {
    const { reads } = held;
    const over: HeldRead[] = [];
    held.reads = [];
    for (const read of reads) (isOver(read) ? over : held.reads).push(read);
    if (held.reads.length === 0) this.#byCaller.delete(caller);
    for (const { end } of over) end(error);
  }

  #refuseLate(): void {
    const nowMs = this.#clock.monotonicMs();
    const error = reservedError();
    for (const [caller, held] of this.#byCaller) this.#end(caller, held, ({ untilMs }) => untilMs <= nowMs, error);
    let nextMs = Infinity;
    for (const { reads } of this.#byCaller.values()) nextMs = Math.min(nextMs, reads[0]?.untilMs ?? Infinity);
    this.#cancelTimer =
      nextMs === Infinity ? undefined : this.#clock.setTimer(Math.max(1, nextMs - nowMs), () => this.#refuseLate());
    this.#onLate();
  }
}

/** Returns the keys on which a read keeps its order with the caller's other requests. A field counts as its hash. */
export function keysOfRead(operation: ReadOperation): {
  readonly database: number;
  readonly keys: readonly Uint8Array[];
} {
  const database = clientDatabaseOf(operation.database ?? 0);
  const keys: Uint8Array[] = [];
  eachKey(operation, (of, key) => void (of === database && keys.push(key)));
  return { database, keys };
}

export function reservedError(): QuipuError {
  return new QuipuError("ABORTED", "the key is reserved by a cross-shard transaction that has not finished; retry");
}
