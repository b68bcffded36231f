/**
 * The interface that each operation implements. Everything else (encoding, intents, slots and shards, the
 * feature level of a record) is derived from the table in `operations.ts`.
 */
import type { KeyType } from "@quipu/tables/common/counter-entry";
import { codec } from "@quipu/core";
import { bytesList, databaseCodec } from "@quipu/tables/common/codec-fields";
import type { Database, KeyName } from "@quipu/tables/common/keys";
import type { OutcomeValue, Unmet } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import type { IntentMode } from "@quipu/tables/storage/intents";

/**
 * Receives one key of an operation. `mode` is set if the key is used differently from the `mode` of the operation's
 * kind.
 */
export type TakeKey = (key: Uint8Array, mode?: IntentMode) => void;

interface Kind<Operation extends { readonly type: string }> {
  readonly type: Operation["type"];
  /** First byte of the encoding. Never reused, because new code replays old logs. */
  readonly opcode: number;
  /**
   * The feature level that a reader needs (docs/design/state-machine.md#feature-levels). Absent if version 1.0 has the
   * operation. Every new one must have it.
   */
  readonly level?: number;
  /** True if this operation has a field that came with feature level 3, although its kind is older. */
  needsVersion2?(operation: Operation): boolean;
  /**
   * The type that its keys must have if they exist; others get WRONG_TYPE. Default: counters and strings. "anything" is
   * also for operations whose keys are names of holds and locks. "nothing" is for names that stand for no stored
   * entry: the operation leaves a key with such a name alone.
   */
  readonly on?: KeyType | "anything" | "nothing" | ((operation: Operation) => KeyType | "anything");
  /**
   * The most steps that the operation spends of `state.budget`, which it does before it changes anything. Infinity
   * means all the steps of a request. Set only if the operation's length does not limit its work. Protocol servers pace
   * such operations.
   */
  readonly stepsMax?: number;
  /** True if the outcome may contain the values of its keys, which can be far longer than the request. Default: false. */
  returnsValues?(operation: Operation): boolean;
  /**
   * Asked while the time is in doubt: true if the result depends on it, apart from the ends of the operation's counters
   * (time-in-doubt.ts). Default: false.
   */
  dependsOnTime?(state: State, operation: Operation): boolean;
  /** Calls `take` with each key of the operation. Null if it covers a whole database. */
  readonly keys: ((operation: Operation, take: TakeKey) => void) | null;
  /**
   * Set if the operation uses all keys of a customer, which it does not name. No transaction can claim
   * those keys, so the operation is allowed only where a final one is.
   */
  readonly covers?: "customer";
  /** The bytes after the opcode: a codec for each field, in the order of the bytes. Byte strings are read as views. */
  readonly encoding: codec.Body<Operation, "type">;
}

export interface WriteKind<Operation extends { readonly type: string }> extends Kind<Operation> {
  /** "add" if the operation only adds to its key. It then waits for other additions only if it does not fit. */
  readonly mode: "add" | "write";
  /** Applies the operation, whose index is `state.index`. If it returns an error, it must have changed nothing. */
  apply(state: State, operation: Operation): OutcomeValue | Unmet;
  /** Calls `take` with each key that the operation changes and does not name. */
  impliedKeys?(state: State, operation: Operation, take: (key: Uint8Array) => void): void;
  /**
   * True if the operation is allowed under a rule with ONLYUP; the new value is still checked when it is written.
   * Without this function, the operation is refused there.
   */
  growsOnly?(operation: Operation): boolean;
  /** True if the operation is allowed under a rule with KEEP, because it drops no usage. Default: `growsOnly`. */
  keepsUsage?(operation: Operation): boolean;
  /**
   * Set if the operation cannot be rolled back, because other clients may have seen its effect. It is then not allowed
   * in all-or-nothing or cross-shard transactions.
   */
  readonly isFinal?: true;
}

/** Reads are in records only inside transactions, sessions and idempotent commands. */
export interface ReadKind<Operation extends { readonly type: string }> extends Kind<Operation> {
  readonly mode: "read";
  /**
   * Returns the outcome of the read. If that would have more than `bytesMax` bytes, returns VALUE_TOO_LARGE without
   * building it; the only other errors are TOO_MANY_STEPS and NO_SCRIPT. The outcome must not depend on the order or
   * layout of tables. `nowMs` returns the current time. It may read a clock, so call it at most once.
   */
  evaluate(state: State, operation: Operation, bytesMax: number, nowMs: () => number): OutcomeValue;
  /**
   * The number of its keys that exist, for INFO's hits and misses. Without this function, the operation does not count
   * there.
   */
  hits?(outcome: OutcomeValue): number;
}

export const oneKey = ({ key }: KeyName, take: (key: Uint8Array) => void): void => take(key);

/** Several keys of one database. */
export interface KeyNames {
  readonly database: Database;
  readonly keys: readonly Uint8Array[];
}

export const keysFields: codec.Fields<KeyNames> = { database: databaseCodec, keys: bytesList };

export const allKeys = ({ keys }: KeyNames, take: (key: Uint8Array) => void): void => keys.forEach((key) => take(key));

/** The operations of a kind, or of a union of kinds. */
export type OperationOf<Each> = WrittenBy<Each> | ReadBy<Each>;
export type WrittenBy<Each> = Each extends WriteKind<infer Operation> ? Operation : never;
export type ReadBy<Each> = Each extends ReadKind<infer Operation> ? Operation : never;

/** What a kind has besides its type and its encoding. */
type Rest<Whole extends { readonly mode: string }> = Omit<Whole, "type" | "encoding" | "mode"> &
  Partial<Pick<Whole, "mode">>;

/** The second half of a definition. Its functions can name the type of the operation, because the first half fixes that. */
interface Definition<Operation extends { readonly type: string }> {
  writes(kind: Rest<WriteKind<Operation>>): WriteKind<Operation>;
  reads(kind: Rest<ReadKind<Operation>>): ReadKind<Operation>;
}

/** Defines a kind of operation: `define(type, encoding).writes(…)` or `.reads(…)`. The fields follow from the encoding. */
export function define<Type extends string, Encoding>(
  type: Type,
  encoding: Encoding,
): Definition<{ readonly type: Type } & codec.ValueOf<Encoding>> {
  // The type of the operation is derived from the encoding, which the compiler does not see while both are generic.
  const head = { type: type as never, encoding: encoding as never };
  return {
    writes: (kind) => ({ ...head, mode: "write", ...kind }),
    reads: (kind) => ({ ...head, mode: "read", ...kind }),
  };
}
