/** Requests that several shards answer without a transaction: their shares, and the combined reply. */
import { type Int64, InternalError, invariant, type Lsn, QuipuError } from "@quipu/core";
import { keySlot, type ShardMap, type SlotSet } from "@quipu/routing";
import {
  defaultLimits,
  eachKey,
  itemsOf,
  type Operation,
  outcomeBytes,
  type OutcomeValue,
  type ReadOperation,
  type SessionCommand,
} from "@quipu/state";
import { type Caller, type HandlerRequest, ReturnedError } from "../requests/caller.ts";
import { isOnOneKey, shardOfKey } from "./reach.ts";

// Combines the answers of several shards into one reply.

export interface ShardAnswer {
  readonly shard: number;
  readonly outcome: OutcomeValue | QuipuError;
}

interface ShardRequest<Request> {
  readonly shard: number;
  readonly request: Request;
}

export class Gathering<Request> {
  readonly #requests: readonly ShardRequest<Request>[];
  readonly #outcomes: (OutcomeValue | QuipuError | undefined)[];
  readonly #finish: (answers: readonly ShardAnswer[]) => void;
  readonly #flush: () => void;
  readonly #askAgain: AskAgain | undefined;
  #missing: number;

  /** Calls `finish` once, when all shards have answered, with the answers in the order of `requests`. */
  constructor(
    requests: readonly ShardRequest<Request>[],
    finish: (answers: readonly ShardAnswer[]) => void,
    flush: () => void,
    askAgain?: AskAgain,
  ) {
    this.#askAgain = askAgain;
    this.#requests = requests;
    this.#outcomes = requests.map(() => undefined);
    this.#missing = requests.length;
    this.#finish = finish;
    this.#flush = flush;
  }

  /** Calls `submit` for each request, with a caller that takes the shard's answer for `user`. */
  ask(user: string | undefined, submit: (shard: number, from: Caller, request: Request) => void): void {
    this.#requests.forEach(({ shard, request }, index) => submit(shard, new ShardCaller(this, index, user), request));
  }

  answered(index: number, outcome: OutcomeValue | QuipuError): void {
    invariant(this.#outcomes[index] === undefined, `shard ${this.#requests[index]?.shard} has answered twice`);
    this.#outcomes[index] = outcome;
    this.#missing -= 1;
    if (this.#missing > 0) return;
    this.#finish(
      this.#outcomes.map((each, at) => ({
        shard: (this.#requests[at] as ShardRequest<Request>).shard,
        outcome: each as OutcomeValue | QuipuError,
      })),
    );
  }

  /** Called if the shard was split before it executed its part. */
  returned(index: number, request: HandlerRequest<Lsn>, slots: SlotSet): void {
    const answered = (outcome: OutcomeValue | QuipuError): void => {
      this.answered(index, outcome);
      this.flush();
    };
    if (this.#askAgain === undefined) answered(new ReturnedError());
    else this.#askAgain(request, slots, answered);
  }

  flush(): void {
    if (this.#missing === 0) this.#flush();
  }
}

/** Resends a part to the shards that now own `slots`, and combines their answers. */
export type AskAgain = (
  request: HandlerRequest<Lsn>,
  slots: SlotSet,
  answered: (outcome: OutcomeValue | QuipuError) => void,
) => void;

/** A caller that receives the answer of one shard. */
class ShardCaller implements Caller {
  readonly user: string | undefined;
  readonly #gathering: Pick<Gathering<unknown>, "answered" | "flush" | "returned">;
  readonly #index: number;

  constructor(
    gathering: Pick<Gathering<unknown>, "answered" | "flush" | "returned">,
    index: number,
    user: string | undefined,
  ) {
    this.user = user;
    this.#gathering = gathering;
    this.#index = index;
  }

  deliverInteger(_tag: number, value: Int64): void {
    this.#gathering.answered(this.#index, { type: "integer", value });
  }

  deliver(_tag: number, outcome: OutcomeValue): void {
    this.#gathering.answered(this.#index, outcome);
  }

  fail(_tag: number, error: QuipuError): void {
    this.#gathering.answered(this.#index, error);
  }

  localReply(): void {}

  flush(): void {
    this.#gathering.flush();
  }

  returned(request: HandlerRequest<Lsn>, slots: SlotSet): void {
    this.#gathering.returned(this.#index, request, slots);
  }
}

/**
 * Combines the outcomes, or returns the first error if a shard refused or failed. `changes`: the request changes data.
 * If one shard failed and others did their work, the error is INDOUBT, because the request was done in part.
 */
export function joinAnswers(
  answers: readonly ShardAnswer[],
  changes: boolean,
  combine: (outcomes: readonly OutcomeValue[]) => OutcomeValue,
): OutcomeValue | QuipuError {
  const outcomes: OutcomeValue[] = [];
  let failure: OutcomeValue | QuipuError | undefined;
  let isUnknown = false;
  for (const { outcome } of answers) {
    const hasFailed = outcome instanceof QuipuError;
    isUnknown ||= hasFailed ? outcome.outcome === "unknown" : outcome.type === "error" && outcome.code === "INDOUBT";
    if (hasFailed || outcome.type === "error") failure ??= outcome;
    else outcomes.push(outcome);
  }
  try {
    // Each shard has checked the size of its own reply only. The reply to a change is given up only if it is far too long.
    const bytes = outcomes.reduce((sum, outcome) => sum + outcomeBytes(outcome), 0);
    if (bytes > defaultLimits.readBytesMax * (changes ? 4 : 1)) failure ??= { type: "error", code: "VALUE_TOO_LARGE" };
    if (failure === undefined) return combine(outcomes);
  } catch (error) {
    return new InternalError(error, changes ? "unknown" : "definite");
  }
  if (!changes || (outcomes.length === 0 && !isUnknown)) return failure;
  if (outcomes.length === answers.length)
    return new QuipuError("INDOUBT", "the request was executed, but its reply is too long");
  // The code as the last word is part of the protocol (docs/reference/resp.md).
  const reason = failure instanceof QuipuError ? failure.message : failure.type === "error" ? failure.code : "";
  return new QuipuError(
    "INDOUBT",
    `${outcomes.length} of ${answers.length} shards executed the request, but another did not: ${reason}`,
  );
}

// Requests of which each shard does its share, without a transaction:
//
// - A batch of an SDK session. Each shard gets its operations under the same session and number, and so applies them
//   once. If the client sends the batch again, shards that had it repeat their replies, and the others apply it.
// - MGET, EXISTS, TOUCH and Q.AVAILABLE in the read modes `session` and `stale`, which do not promise one moment for
//   all keys.

export interface Share<Request> {
  readonly shard: number;
  readonly request: Request;
  /** For each item of the share, its index in the whole request. */
  readonly indexes: readonly number[];
}

/** Groups items by shard. `request` builds a shard's request from its items. */
function shareOut<Item, Request>(
  items: readonly Item[],
  shardOf: (item: Item) => number,
  request: (items: readonly Item[]) => Request,
): readonly Share<Request>[] {
  const shares = new Map<number, { readonly items: Item[]; readonly indexes: number[] }>();
  for (const [index, item] of items.entries()) {
    const shard = shardOf(item);
    const share = shares.get(shard) ?? { items: [], indexes: [] };
    shares.set(shard, share);
    share.items.push(item);
    share.indexes.push(index);
  }
  return [...shares].map(([shard, share]) => ({ shard, request: request(share.items), indexes: share.indexes }));
}

/** Splits a session batch by shard. Returns undefined if an operation names keys on several shards. */
export function sessionShares(map: ShardMap, command: SessionCommand): readonly Share<SessionCommand>[] | undefined {
  const { operations } = command;
  const shards = new Map<Operation, number>();
  for (const operation of operations) {
    const shard = onlyShardOf(map, operation);
    if (shard === undefined) return undefined;
    shards.set(operation, shard);
  }
  return shareOut(
    operations,
    (operation) => shards.get(operation) as number,
    (own) => ({ ...command, operations: own }),
  );
}

function onlyShardOf(map: ShardMap, operation: Operation): number | undefined {
  if (isOnOneKey(operation)) return shardOfKey(map, operation.database, keySlot(operation.key));
  const shards = new Set<number>();
  eachKey(operation, (database, key) => void shards.add(shardOfKey(map, database, keySlot(key))));
  const [only] = shards;
  return shards.size === 1 ? only : undefined;
}

type ManyKeys = Extract<ReadOperation, { readonly keys: readonly Uint8Array[] }>;

export function readShares(map: ShardMap, operation: ManyKeys): readonly Share<ManyKeys>[] {
  const shardOf = (key: Uint8Array): number => shardOfKey(map, operation.database, keySlot(key));
  return shareOut(operation.keys, shardOf, (keys) => ({ ...operation, keys }));
}

/**
 * Combines the replies to the shares of a batch: [positions, 1 if any shard replayed its replies, outcomes in the order
 * of the batch].
 */
export function joinSession(shares: readonly Share<unknown>[], outcomes: readonly OutcomeValue[]): OutcomeValue {
  const items: OutcomeValue[] = [];
  const positions: string[] = [];
  let isReplayed = false;
  for (const [index, { shard, indexes }] of shares.entries()) {
    const [position, replayed, own] = itemsOf(outcomes[index]);
    const text = position?.type === "bytes" ? new TextDecoder().decode(position.value) : undefined;
    // After a split, a share was divided again, and has the positions of its own shards.
    if (text !== undefined) positions.push(text.includes(":") ? text : `${shard}:${text}`);
    isReplayed ||= replayed?.type === "integer" && replayed.value === 1;
    for (const [at, item] of itemsOf(own).entries()) items[indexes[at] as number] = item;
  }
  return {
    type: "array",
    items: [
      { type: "bytes", value: new TextEncoder().encode(positions.join(",")) },
      { type: "integer", value: isReplayed ? 1 : 0 },
      { type: "array", items },
    ],
  };
}

/**
 * Combines the replies to the shares of a read: the values in the order of the keys, or the number of keys that exist.
 */
export function joinReads(shares: readonly Share<ManyKeys>[], outcomes: readonly OutcomeValue[]): OutcomeValue {
  const items: OutcomeValue[] = [];
  let count = 0;
  for (const [index, { indexes }] of shares.entries()) {
    const outcome = outcomes[index];
    if (outcome?.type === "integer") count += Number(outcome.value);
    for (const [at, item] of itemsOf(outcome).entries()) items[indexes[at] as number] = item;
  }
  return shares[0]?.request.type === "exists" ? { type: "integer", value: count } : { type: "array", items };
}
