/** Submits a request and returns a promise of its outcome and log position. */
import { type Int64, type Lsn, lsn, QuipuError } from "@quipu/core";
import { type Command, namesHold, type OutcomeValue, type ReadOperation } from "@quipu/state";
import type { Caller, RequestHandler } from "./caller.ts";

export interface Answer {
  readonly outcome: OutcomeValue;
  /** For a change, the record that contains it. For a read, the last record that it saw. */
  readonly position: Lsn;
  /** The shard whose log has this position. */
  readonly shard: number;
}

class PromiseCaller implements Caller {
  readonly isSingle = true;
  /** Used by the router if there are several shards. */
  routing: Caller["routing"];
  deciding: Caller["deciding"];
  readonly #handler: RequestHandler;
  readonly #resolve: (answer: Answer) => void;
  readonly #reject: (error: QuipuError) => void;

  constructor(handler: RequestHandler, resolve: (answer: Answer) => void, reject: (error: QuipuError) => void) {
    this.#handler = handler;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  deliverInteger(tag: number, value: Int64): void {
    this.deliver(tag, { type: "integer", value });
  }

  deliver(_tag: number, outcome: OutcomeValue): void {
    const { deliveringLsn: position, deliveringShard: shard = 0 } = this.#handler;
    this.#resolve({ outcome, position, shard });
  }

  fail(_tag: number, error: QuipuError): void {
    this.#reject(error);
  }

  localReply(): void {}

  flush(): void {}
}

export function submit(replica: RequestHandler, command: Command): Promise<Answer> {
  return new Promise((resolve, reject) => {
    replica.submit(new PromiseCaller(replica, resolve, reject), 0, { type: "write", command });
  });
}

/** Performs a linearizable read. */
export function readNow(replica: RequestHandler, operation: ReadOperation): Promise<Answer> {
  // A hold may be on disk.
  const machine = namesHold(operation) ? undefined : replica.readableNow();
  if (machine !== undefined) {
    return Promise.resolve({ outcome: machine.read(operation), position: machine.appliedLsn, shard: 0 });
  }
  return new Promise((resolve, reject) => {
    replica.submit(new PromiseCaller(replica, resolve, reject), 0, { type: "read", operation });
  });
}

/** Reads whatever this node's replica has, or that of another node if it has none. */
export function readStale(replica: RequestHandler, operation: ReadOperation): Promise<Answer> {
  return new Promise((resolve, reject) => {
    replica.submit(new PromiseCaller(replica, resolve, reject), 0, { type: "readAfter", position: lsn(0), operation });
  });
}
