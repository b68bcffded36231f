/**
 * Sends the calls on a hold whose counters may be on several shards. Each is a transaction of the session, so a retry
 * gets the first reply, and no idempotency key outlives the session. They share their steps (`sharing.ts`), and those
 * of different holds do not wait for each other.
 */
import { QuipuError } from "@quipu/core";
import { RespWriter } from "@quipu/protocol/resp";
import { checkText } from "./arguments.ts";
import { countDown, type Limit } from "./deadline.ts";
import { ignoreFailure } from "./failures.ts";
import { invalidReply, itemsOf, type Operation, transaction } from "./operations.ts";
import type { Resolve, SessionCalls, Transport } from "./transport.ts";

/** Room for a usual call. Node.js takes so small a buffer from its pool. */
const usualBytes = 384;

/** Returns the transaction that has only this command, and its result. */
function transactionOf(command: Operation): Operation {
  const read: Operation["read"] = (replies, isRepeated) => {
    const [reply] = itemsOf(replies);
    return reply === undefined ? invalidReply : command.read(reply, isRepeated);
  };
  return { ...transaction, read, isOnHold: true };
}

const transactions = new Map<Operation, Operation>();

/** Sends a command on the hold `words[1]`, which changes `counters`. The transport must have a session. */
export function sendSpread<Result>(
  transport: Transport,
  command: Operation,
  words: readonly [name: string, id: string, ...rest: readonly string[]],
  counters: readonly string[],
  limit: Limit,
): Promise<Result> {
  return new Promise((resolve, reject) => {
    const out = new RespWriter(3, transport.allocate, usualBytes);
    out.bulkText(`*${words.length}`);
    for (const word of words) {
      checkText(word, "an argument");
      out.bulkText(word);
    }
    const operation = transactions.get(command) ?? transactionOf(command);
    transactions.set(command, operation);
    const encoded = { keys: [words[1], ...counters], words: 1 + words.length, body: out.take(), asked: [command] };
    (transport.session as SessionCalls).sendOnHold(
      operation,
      encoded,
      resolve as Resolve,
      (error) => reject(withoutIndex(error)),
      limit,
    );
  });
}

/** The caller has sent no transaction, so its refusal names no operation. */
function withoutIndex(error: QuipuError): QuipuError {
  if (error.refusal?.operation !== undefined) Reflect.deleteProperty(error.refusal, "operation");
  return error;
}

/**
 * Keeps a new hold from being refused because it has overtaken the end of another one, which frees what it needs. Only a
 * refused hold waits for that.
 */
export class HoldEnds {
  readonly #transport: Transport;
  /** By counter: resolves when the ends that were sent so far have their answers. */
  readonly #open = new Map<string, Promise<void>>();

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Notes a settlement or a release that is on its way. */
  note(counters: readonly string[], sent: Promise<unknown>): void {
    const answered = sent.catch(ignoreFailure);
    for (const key of counters) {
      const before = this.#open.get(key);
      const all = (before === undefined ? answered : before.then(() => answered)).then(() => {
        if (this.#open.get(key) === all) this.#open.delete(key);
      });
      this.#open.set(key, all);
    }
  }

  /** Calls `send`, and once more after the earlier ends if one of their counters has refused it. */
  after<Result>(counters: readonly string[], limit: Limit, send: (limit: Limit) => Promise<Result>): Promise<Result> {
    const earlier = counters.map((key) => this.#open.get(key));
    if (earlier.every((each) => each === undefined)) return send(limit);
    const { clock, requestTimeoutMs, unfinished } = this.#transport;
    const left = countDown(clock, { timeoutMs: requestTimeoutMs, ...limit });
    return send(limit).catch(async (error: unknown) => {
      const key = error instanceof QuipuError && error.code === "OUT_OF_BOUNDS" ? error.refusal?.key : undefined;
      const ends = key === undefined ? undefined : earlier[counters.indexOf(key)];
      if (ends === undefined) throw error;
      await unfinished.wait(ends, left(), "definite").catch(() => Promise.reject(error as QuipuError));
      return await send(left());
    });
  }
}

const endsOfClients = new WeakMap<Transport, HoldEnds>();

export function holdEndsOf(transport: Transport): HoldEnds {
  const ends = endsOfClients.get(transport) ?? new HoldEnds(transport);
  endsOfClients.set(transport, ends);
  return ends;
}
