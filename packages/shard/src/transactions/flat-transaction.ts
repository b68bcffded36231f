/**
 * Turns a command whose keys are on several shards into operations that each belong to one shard, and a plan that
 * combines their outcomes into the reply.
 */
import { QuipuError } from "@quipu/core";
import {
  type CommandPlan,
  type Condition,
  eachKey,
  type Operation,
  operationsOf,
  type OutcomeValue,
  type ReplyPlan,
  type TransactionCommand,
  type Watch,
} from "@quipu/state";
import { keySlot } from "@quipu/routing";
import { type Probed, probesOf, sharesOf } from "./command-shares.ts";
import { isHoldCommand, readsHoldsFirst } from "./hold-shares.ts";
import type { CoordinatorLimits } from "./limits.ts";
import { type AssumedRun, isSharedScript, shareScript } from "./script-shares.ts";

/** The coordinator's assumption about one command, until the shards have voted: see `revise`. */
export interface Assumption {
  readonly probed: Probed;
  /** For each operation after the probes, true if it must not be executed. Empty if all are executed. */
  readonly withheld: readonly boolean[];
  /** True if the keys that the command names are on one shard in this attempt. */
  readonly isOnOneShard?: boolean;
  /** For a script with keys in several slots: its run in this attempt. */
  readonly run?: AssumedRun | undefined;
}

export const nothingAssumed: Assumption = { probed: [], withheld: [] };

export interface FlatTransaction {
  /** Outcomes are put in order again by the indexes of these operations. */
  readonly operations: readonly Operation[];
  readonly watches: readonly Watch[];
  readonly conditions: readonly Condition[];
  readonly atomicity: "all" | "each";
  /** The commands of the client, each with the assumption that its operations rely on. */
  readonly commands: readonly { readonly operation: Operation; readonly assumption: Assumption }[];
  /** The plan of each command, also of those that `plan` can leave out. */
  readonly replies: readonly CommandPlan[];
  readonly plan: ReplyPlan;
  /** The lowest slot among the keys that the client has named. The state machine looks for an idempotency key there. */
  readonly primarySlot: number;
  /** The reply if a condition is not met, unless that is an error. */
  readonly unmet: OutcomeValue | undefined;
}

const zero: OutcomeValue = { type: "integer", value: 0 };

/**
 * Deep-copies plain data, including its byte strings. Needed because a submitted request may hold views of a buffer
 * that the caller reuses.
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
    if (this.bytes > max) throw refused(`a cross-shard transaction can have at most ${max} bytes`);
    return bytes.slice();
  }
}

/**
 * Flattens a command. The result has views of the command's keys and values. Throws INVALID_ARGUMENT if the command
 * cannot run over several shards, or exceeds one of the two limits.
 */
export function flatten(
  command: Operation | TransactionCommand,
  { keysMax, holdPartsMax }: Pick<CoordinatorLimits, "keysMax" | "holdPartsMax">,
  assume: (index: number) => Assumption = () => nothingAssumed,
): FlatTransaction {
  const isArray = command.type === "transaction";
  // Outside a transaction, an MSETNX has conditions instead of probes.
  const absent = isArray ? [] : absentKeysOf(command);
  const isProbed = absent.length === 0 && !readsHoldsFirst(command);
  const { watches, conditions } = isArray ? command : { watches: [], conditions: absent };
  const operations: Operation[] = [];
  const replies: CommandPlan[] = [];
  let keys = isArray ? watches.length + conditions.length : 0;
  let holdParts = 0;
  let isRefused = false;
  const commands = operationsOf(command).map((operation, index) => {
    if (!eachKey(operation, () => void keys++)) {
      throw refused("a cross-shard transaction cannot include commands on whole databases (DBSIZE, KEYS, FLUSHALL, …)");
    }
    if (keys > keysMax) throw refused(`a cross-shard transaction can use at most ${keysMax} keys`);
    const probes = isProbed ? probesOf(operation) : [];
    const assumption = assume(index);
    const shares = isSharedScript(operation)
      ? shareScript(operation, assumption.run)
      : sharesOf(operation, assumption.probed, assumption.isOnOneShard === true);
    if (isHoldCommand(operation) || operation.type === "hold") {
      holdParts += shares.operations.filter(({ type }) => type === operation.type).length - 1;
    }
    if (holdParts > holdPartsMax) {
      throw refused(
        `the holds in a transaction can have at most ${holdPartsMax} counters outside the slots of their ids; send fewer holds at once`,
      );
    }
    isRefused = !isArray && shares.isRefused === true;
    const wholeIndex = operations.length;
    for (const probe of probes) operations.push(probe);
    for (const [at, each] of shares.operations.entries()) {
      operations.push(assumption.withheld[at] === true ? withhold(each) : each);
    }
    // The spread comes last: V8 takes microseconds to add properties to a copy.
    replies.push({ index: wholeIndex, probes: probes.length, count: operations.length - wholeIndex, ...shares.reply });
    return { operation, assumption };
  });
  return {
    operations,
    watches,
    conditions,
    commands,
    replies,
    plan: { commands: replies.filter(({ type, count }) => type !== "same" || count !== 1), isArray, isRefused },
    atomicity: isArray ? command.atomicity : "all",
    primarySlot: primarySlotOf(command),
    unmet: absent.length > 0 ? zero : undefined,
  };
}

function absentKeysOf(operation: Operation): readonly Condition[] {
  if (operation.type !== "setMany" || !operation.ifNoneExists) return [];
  return operation.pairs.map(({ key }) => ({ type: "exists", expected: false, database: operation.database, key }));
}

/** Returns a read that replaces a withheld operation, so that every outcome keeps its place. */
function withhold(operation: Operation): Operation {
  let read: Operation | undefined;
  eachKey(operation, (database, key) => void (read ??= { type: "typeOf", database, key }));
  return read ?? operation;
}

/** Returns the lowest slot of the command's keys. Without any key it is slot 0, as on one shard. */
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
