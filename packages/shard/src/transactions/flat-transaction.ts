/**
 * Turns a command whose keys are on several shards into operations that each belong to one shard. `reply-plan.ts` makes
 * the replies of their outcomes.
 */
import { QuipuError } from "@quipu/core";
import {
  type Condition,
  eachKey,
  type Operation,
  operationsOf,
  type OutcomeValue,
  type TransactionCommand,
  type Watch,
} from "@quipu/state";
import { keySlot } from "@quipu/routing";
import { type Probed, probesOf, sharesOf } from "./command-shares.ts";
import { isHoldCommand } from "./hold-shares.ts";
import type { CoordinatorLimits } from "./limits.ts";
import type { ReplyPlan } from "./reply-plan.ts";

/** What the coordinator assumes of one command, until the shards have voted: see `assumptions.ts`. */
export interface Assumption {
  readonly probed: Probed;
  /** For each operation after the probes, true if it is not to be done. Empty: all are done. */
  readonly withheld: readonly boolean[];
  /** True if the keys that the command names are on one shard in this attempt. */
  readonly isOnOneShard?: boolean;
}

export const nothingAssumed: Assumption = { probed: [], withheld: [] };

/** Returns the assumption for command number `index`, whose `probes` probes begin at `place`. */
export type Assume = (index: number, place: number, probes: number) => Assumption;

export interface FlatTransaction {
  /** The index of an operation is its place, by which outcomes are put in order again. */
  readonly operations: readonly Operation[];
  readonly watches: readonly Watch[];
  readonly conditions: readonly Condition[];
  readonly atomicity: "all" | "each";
  /** The commands of the client, each with what its operations rely on. */
  readonly commands: readonly { readonly operation: Operation; readonly assumption: Assumption }[];
  /** One for each command. */
  readonly replies: readonly ReplyPlan[];
  /** True: the reply to the command is an array of these replies; false: it is the only one. */
  readonly isArray: boolean;
  /** The lowest slot among the keys that the client has named: there the state machine looks for an idempotency key. */
  readonly primarySlot: number;
  /** The reply if a condition is not met. */
  readonly unmet: OutcomeValue;
}

/** More than any transaction has. Not Infinity: V8 is slow on thousands of plans if some counts are no small integers. */
const allOutcomes = 2 ** 29;
const unmetCondition: OutcomeValue = { type: "error", code: "PRECONDITION_FAILED" };
const zero: OutcomeValue = { type: "integer", value: 0 };

/**
 * Copies plain data with every byte string in it, whatever its type. What a caller submits may hold views of a buffer that the caller
 * uses again.
 */
export class Copier {
  readonly #bytesMax: number;
  /** Length of the byte strings copied so far. */
  bytes = 0;

  constructor(bytesMax: number = Infinity) {
    this.#bytesMax = bytesMax;
  }

  copy<Value>(value: Value): Value {
    if (typeof value !== "object" || value === null) return value;
    if (value instanceof Uint8Array) return this.#copyBytes(value) as Value & Uint8Array;
    if (Array.isArray(value)) return value.map((item: unknown) => this.copy(item)) as Value & unknown[];
    const copy = { ...value } as Record<string, unknown>;
    for (const name in copy) if (typeof copy[name] === "object") copy[name] = this.copy(copy[name]);
    return copy as Value;
  }

  #copyBytes(bytes: Uint8Array): Uint8Array {
    this.bytes += bytes.length;
    const max = this.#bytesMax;
    if (this.bytes > max) throw refused(`a transaction over several shards has at most ${max} bytes`);
    return bytes.slice();
  }
}

/**
 * The flat transaction has views of the command's keys and values. Throws INVALID_ARGUMENT for what cannot be done over
 * several shards, or names more than `keysMax` keys.
 */
export function flatten(
  command: Operation | TransactionCommand,
  { keysMax }: Pick<CoordinatorLimits, "keysMax">,
  assume: Assume = () => nothingAssumed,
): FlatTransaction {
  const isArray = command.type === "transaction";
  // Alone, an MSETNX has conditions instead of probes. And the shards refuse to settle a hold that is not as assumed.
  const absent = isArray ? [] : absentKeysOf(command);
  const isProbed = isArray || (absent.length === 0 && !isHoldCommand(command));
  const { watches, conditions } = isArray ? command : { watches: [], conditions: absent };
  const operations: Operation[] = [];
  const replies: ReplyPlan[] = [];
  let keys = isArray ? watches.length + conditions.length : 0;
  const commands = operationsOf(command).map((operation, index) => {
    if (!eachKey(operation, () => void keys++)) {
      throw refused("a transaction over several shards has no commands on whole databases (DBSIZE, KEYS, FLUSHALL, …)");
    }
    if (keys > keysMax) throw refused(`a transaction over several shards names at most ${keysMax} keys`);
    const probes = isProbed ? probesOf(operation) : [];
    const assumption = assume(index, operations.length, probes.length);
    const shares = sharesOf(operation, assumption.probed, assumption.isOnOneShard === true);
    // The command does not name the counters of a hold.
    if (isHoldCommand(operation)) keys += shares.operations.length;
    for (const probe of probes) operations.push(probe);
    for (const [at, each] of shares.operations.entries()) {
      operations.push(assumption.withheld[at] === true ? withhold(each) : each);
    }
    // The stored outcomes of a command alone are all its own, also when its hold is long forgotten.
    const count = isProbed ? probes.length + shares.operations.length : allOutcomes;
    // The spread comes last: V8 takes microseconds to add properties to a copy.
    replies.push({ probes: probes.length, count, ...shares.reply });
    return { operation, assumption };
  });
  return {
    ...{ operations, watches, conditions, commands, replies, isArray },
    atomicity: isArray ? command.atomicity : "all",
    primarySlot: primarySlotOf(command),
    unmet: absent.length > 0 || command.type === "rename" ? zero : unmetCondition,
  };
}

function absentKeysOf(operation: Operation): readonly Condition[] {
  if (operation.type !== "setMany" || !operation.ifNoneExists) return [];
  return operation.pairs.map(({ key }) => ({ type: "exists", expected: false, database: operation.database, key }));
}

/** A read in place of the operation, so that every outcome keeps its place, also in a stored reply. */
function withhold(operation: Operation): Operation {
  let read: Operation | undefined;
  eachKey(operation, (database, key) => void (read ??= { type: "typeOf", database, key }));
  return read ?? operation;
}

/** Without any key it is slot 0, as on one shard. */
function primarySlotOf(command: Operation | TransactionCommand): number {
  let lowest = Infinity;
  for (const operation of operationsOf(command)) {
    eachKey(operation, (_, key) => void (lowest = Math.min(lowest, keySlot(key))));
  }
  return lowest === Infinity ? 0 : lowest;
}

function refused(message: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", message);
}
