/**
 * Keeps a caller's writes from overtaking its own earlier reads (docs/design/transactions.md#reads). In the pipeline
 * `INCR x, GET a, INCR a`, the GET may wait for a prepared transaction, and must not see the second INCR. But the read
 * is not in the log, so the state machine does not know of it.
 *
 * So before such a write, the router logs a barrier: EXISTS of the keys of the read. If these keys are reserved, the
 * barrier waits in their wait queues, and the write waits behind it. A read that no write on its slot follows needs no
 * barrier.
 */
import { QuipuError } from "@quipu/core";
import { clientDatabaseOf, eachKey, type Operation, type OutcomeValue, type ReadOperation } from "@quipu/state";
import type { Caller, ShardHandler } from "../requests/caller.ts";
import { slotMany } from "./cross-shard-order.ts";

/** An unanswered read. The object is also the caller of the read's barrier. */
class OpenRead implements Caller {
  readonly user: string | undefined;
  readonly handler: ShardHandler;
  readonly slot: number;
  readonly operation: ReadOperation;
  /** Set if the barrier was refused, so that writes may have passed the read. */
  failure: QuipuError | undefined;

  constructor(user: string | undefined, handler: ShardHandler, slot: number, operation: ReadOperation) {
    this.user = user;
    this.handler = handler;
    this.slot = slot;
    this.operation = operation;
  }

  deliver(_tag: number, outcome: OutcomeValue): void {
    if (outcome.type !== "error") return;
    this.failure = new QuipuError(outcome.code, "the read could not wait for a transaction over several shards; retry");
  }

  deliverInteger(): void {}

  fail(): void {}

  localReply(): void {}

  flush(): void {}

  /** If the read has no answer, it is sent again too, and gets a new barrier. */
  sentBack(): void {}
}

/** The `readInOrder` requests of one caller that their shards have not answered. */
export class OpenReads {
  readonly #byPlace = new Map<number, OpenRead>();
  /** The reads without a barrier, by slot, oldest first. */
  readonly #bySlot = new Map<number, Set<OpenRead>>();

  /** Tracks a read. `slot` is the slot of all its keys, or `slotMany`. */
  add(place: number, user: string | undefined, handler: ShardHandler, slot: number, operation: ReadOperation): void {
    this.end(place);
    const read = new OpenRead(user, handler, slot, operation);
    this.#byPlace.set(place, read);
    this.#bySlot.set(slot, (this.#bySlot.get(slot) ?? new Set()).add(read));
  }

  /** Called when the request at `place` has its answer. Returns an error that replaces the answer, or undefined. */
  end(place: number): QuipuError | undefined {
    const read = this.#byPlace.get(place);
    if (read === undefined) return undefined;
    this.#byPlace.delete(place);
    const others = this.#bySlot.get(read.slot);
    if (others?.delete(read) === true && others.size === 0) this.#bySlot.delete(read.slot);
    return read.failure;
  }

  /** Call this before a write on `slot` goes to its shard. */
  beforeWrite(slot: number): void {
    if (this.#bySlot.size === 0) return;
    for (const each of slot === slotMany ? [...this.#bySlot.keys()] : [slot, slotMany]) {
      const reads = this.#bySlot.get(each);
      if (reads === undefined) continue;
      this.#bySlot.delete(each);
      for (const read of reads) read.handler.submit(read, 0, { type: "write", command: barrierOf(read.operation) });
    }
  }
}

/** Returns the barrier for a read. For a read of fields, it names their hash. */
function barrierOf(operation: ReadOperation): Operation {
  const database = clientDatabaseOf(operation.database ?? 0);
  const keys: Uint8Array[] = [];
  eachKey(operation, (of, key) => void (of === database && keys.push(key)));
  return { type: "exists", database, keys };
}
