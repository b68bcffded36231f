/**
 * The table of all operations, and what follows from it. Each file of this folder has the operations of one subject,
 * and lists them at its end.
 *
 * Times are log time in milliseconds since the Unix epoch. A relative time is resolved when the record is applied, so a
 * retry has the same bytes.
 */
import { type ByteReader, type ByteWriter, codec, DecodeError, type ErrorCode, OutOfSteps } from "@quipu/core";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { noFeatureLevel, version2Level } from "@quipu/tables/common/feature-level";
import { firstFieldDatabase, hashNameOf, isFieldDatabase } from "@quipu/tables/common/field-name";
import type { Database, KeyName } from "@quipu/tables/common/keys";
import { failure, isEncodable, outcomeBytes, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import { overUserLimit } from "@quipu/tables/common/owners";
import { compareBytes } from "@quipu/tables/common/store-key";
import { keepsWindows } from "@quipu/tables/rules/rule-set";
import type { State } from "@quipu/tables/state";
import type { IntentMode, KeyIntents } from "@quipu/tables/storage/intents";
import { isFieldUnderRate, mayHaveField, notACounter } from "../access/apply-run.ts";
import { findForRead, removeExpiredKey, removeOverdueKey } from "../access/overdue.ts";
import { isKeyInDoubt, isTimeInDoubt, timeInDoubt } from "../access/time-in-doubt.ts";
import { bucketKinds } from "./buckets.ts";
import { channelKinds } from "./channels.ts";
import { counterKinds } from "./counters.ts";
import { customerKinds } from "./customers.ts";
import { databaseKinds } from "./databases.ts";
import { grantKinds } from "./grants.ts";
import { hashKinds } from "./hashes.ts";
import { holdKinds } from "./holds.ts";
import { importKinds } from "./imports.ts";
import { hasExpiry, keyKinds } from "./keys.ts";
import type { ReadBy, ReadKind, WriteKind, WrittenBy } from "./kind.ts";
import { lockKinds } from "./locks.ts";
import { planKinds } from "./plans.ts";
import { ruleKinds } from "./rules.ts";
import { scriptKinds } from "./scripts.ts";
import { renameKinds } from "./rename.ts";
import { setKinds } from "./sets.ts";
import { type SetMany, stringKinds } from "./strings.ts";
import { windowKinds } from "./windows.ts";

const table = [
  ...bucketKinds,
  ...channelKinds,
  ...counterKinds,
  ...stringKinds,
  ...keyKinds,
  ...databaseKinds,
  ...grantKinds,
  ...hashKinds,
  ...holdKinds,
  ...lockKinds,
  ...renameKinds,
  ...setKinds,
  ...ruleKinds,
  ...scriptKinds,
  ...windowKinds,
  ...customerKinds,
  ...planKinds,
  ...importKinds,
];

type EveryKind = (typeof table)[number];

export type WriteOperation = WrittenBy<EveryKind>;
export type ReadOperation = ReadBy<EveryKind>;
export type Operation = WriteOperation | ReadOperation;

type AnyKind = WriteKind<Operation> | ReadKind<Operation>;

// The cast loses the link between an operation's type and its kind. It is safe, because a kind is only used for
// operations of the type by which it was found, or that it has decoded.
const kinds = table as unknown as readonly AnyKind[];

/** The kinds with all properties that any of them has, in one order. V8 reads objects of a single shape much faster. */
const blank = Object.fromEntries(kinds.flatMap((kind) => Object.keys(kind).map((name) => [name, undefined])));
const kindsByType = new Map<string, AnyKind>(
  kinds.map((kind) => [kind.type, Object.fromEntries(Object.entries({ ...blank, ...kind })) as unknown as AnyKind]),
);

/** The type that was asked for last. Each operation is asked about several times in a row. */
let lastType = "add";
let lastKind = kindsByType.get(lastType) as AnyKind;

function kindOf({ type }: Operation): AnyKind {
  if (type !== lastType) lastKind = kindsByType.get((lastType = type)) as AnyKind;
  return lastKind;
}

/** The opcode of an operation, and then its fields. */
export const operationCodec: codec.Union<Operation> = codec.union<Operation>(
  "type",
  Object.fromEntries(
    kinds.map(({ type, opcode, encoding }) => [type, [opcode, encoding]]),
  ) as unknown as codec.Variants<Operation, "type">,
);

/** First bytes of operations. */
export const operationOpcodes: readonly number[] = kinds.map(({ opcode }) => opcode);

export function isRead(operation: Operation): operation is ReadOperation {
  return kindOf(operation).mode === "read";
}

/** An operation on a whole database, without keys. */
export type DatabaseOperation = Exclude<
  Operation,
  { readonly key: Uint8Array } | { readonly keys: readonly Uint8Array[] } | SetMany
>;

export function isOnDatabase(command: { readonly type: string }): command is DatabaseOperation {
  return kindsByType.get(command.type)?.keys === null;
}

/** Returns the mode in which the operation uses its keys. */
export function modeOf(operation: Operation): AnyKind["mode"] {
  return kindOf(operation).mode;
}

/**
 * False if the operation is final, or covers a customer or a whole database. It is then not allowed in all-or-nothing or cross-shard
 * transactions.
 */
export function canBeUndone(operation: Operation): boolean {
  const kind = kindOf(operation);
  return kind.keys !== null && kind.covers === undefined && (kind.mode === "read" || kind.isFinal !== true);
}

/** True if the operation uses all keys of a customer. */
export function isOnCustomer(operation: Operation): boolean {
  return kindOf(operation).covers !== undefined;
}

/** Returns the intents on those keys of a customer that the operation uses without naming them. */
export function coveredIntents({ intents }: State, operation: Operation): readonly KeyIntents[] {
  if (!isOnCustomer(operation)) return [];
  const covered = intents.ofCustomer(operation as KeyName).filter(({ isClaimed }) => isClaimed);
  // A waiting command is stored with these keys, and the order of the table differs between replicas.
  return covered.sort((left, right) => compareBytes(left.key, right.key));
}

/** True if the names of the operation only give it a shard and a place in a queue, as a channel does. */
export function namesNoKey(operation: Operation): boolean {
  return kindOf(operation).on === "nothing";
}

/** Returns the most steps that the operation can spend. Infinity means all the steps of a request. */
export function stepsMaxOf(operation: Operation): number {
  return kindOf(operation).stepsMax ?? 0;
}

/** True if the outcome may contain the values of the operation's keys. */
export function returnsValues(operation: Operation): boolean {
  return kindOf(operation).returnsValues?.(operation) === true;
}

/** The feature level that a reader of the operation needs. */
export function levelOf(operation: Operation): number {
  const kind = kindOf(operation);
  return kind.needsVersion2?.(operation) === true ? version2Level : (kind.level ?? noFeatureLevel);
}

/**
 * Calls `take` with each key of the operation, and with its mode if that differs from {@link modeOf}. A field is
 * preceded by its hash, whose intent covers all its fields. Returns false if the operation covers a whole database.
 */
export function eachKey(
  operation: Operation,
  take: (database: Database, key: Uint8Array, mode?: IntentMode) => void,
): boolean {
  const { keys: each, mode: usual } = kindOf(operation);
  const { database } = operation;
  if (each === null || database === null) return false;
  let hash: KeyName | undefined;
  each(operation, (key, mode) => {
    if (database >= firstFieldDatabase) {
      const name = hashNameOf({ database, key });
      if (hash === undefined || compareBytes(hash.key, name.key) !== 0) {
        take(name.database, name.key, usual === "add" ? "fields" : usual);
      }
      hash = name;
    }
    take(database, key, mode);
  });
  return true;
}

/** Calls `take` with each key that the operation would change now, but does not name. */
export function eachImpliedKey(
  state: State,
  operation: Operation,
  take: (database: Database, key: Uint8Array) => void,
): void {
  const kind = kindOf(operation);
  const { database } = operation;
  if (kind.mode === "read" || database === null) return;
  kind.impliedKeys?.(state, operation, (key) => take(database, key));
}

/** The first byte of the operation in a record. */
export function opcodeOf(operation: Operation): number {
  return kindOf(operation).opcode;
}

export function writeOperation(writer: ByteWriter, operation: Operation): void {
  operationCodec.write(writer, operation);
}

/** Reads an operation whose opcode is already read. Its byte strings are views. */
export function readOperation(reader: ByteReader, opcode: number = reader.u8()): Operation {
  const variant = operationCodec.variantWithTag(opcode);
  if (variant === undefined) throw new DecodeError(`unknown opcode ${opcode}`);
  return variant.body.read(reader);
}

/**
 * Applies an operation, alone or in another command. It takes the next index of the record.
 *
 * An outcome that cannot be encoded is a bug. But an exception here would recur with each replay of the log, so that no
 * replica could start. Instead the command gets an error: INDOUBT if it may have changed something.
 */
export function applyOperation(state: State, operation: Operation): OutcomeValue {
  if (operation.database === systemDatabase) {
    if (!isRead(operation)) state.systemChanges += 1;
    // Users and settings must be changeable on a full node too.
    const { exhausted } = state.context;
    if (exhausted !== 0) return state.context.exempt(exhausted, () => applyOperation(state, operation));
  }
  let outcome: OutcomeValue;
  try {
    outcome = state.checker === undefined ? outcomeOf(state, operation) : state.checker.during(operation, outcomeOf);
  } catch (error) {
    outcome = refusalOfSteps(error, operation);
  }
  if (state.counters.fields.hasEmptied) state.counters.fields.removeEmptied(state.lsn, state.index);
  if (
    state.context.exhausted !== 0 &&
    outcome.type === "error" &&
    outcome.code === "OVERLOADED" &&
    !isTimeInDoubt(outcome)
  ) {
    return overUserLimit(state.context.exhausted);
  }
  return isEncodable(outcome) ? outcome : failure(isRead(operation) ? "OVERFLOW" : "INDOUBT");
}

/**
 * Turns OutOfSteps into an error outcome. This is safe, because operations spend their steps before they change
 * anything.
 */
function refusalOfSteps(error: unknown, operation: Operation): OutcomeValue {
  if (!(error instanceof OutOfSteps)) throw error;
  if (!isOnCustomer(operation) || !("key" in operation)) return failure("TOO_MANY_STEPS");
  return failure("TOO_MANY_STEPS", { type: "customer", key: refusedName(operation.key), problem: "tooLarge" });
}

function outcomeOf(state: State, operation: Operation): OutcomeValue {
  if (state.hasOverdue) removeOverdueOf(state, operation);
  state.index++;
  const kind = kindOf(operation);
  if (state.context.doubtedMs !== 0 && isInDoubt(state, operation) && !isFirstExpiry(state, operation))
    return timeInDoubt;
  // Refuse without throwing OutOfSteps: exceptions are slow, and thousands of such operations may follow.
  if (kind.stepsMax === Infinity && state.budget.isUsedUp) return failure("TOO_MANY_STEPS");
  if (hasWrongType(state, operation, kind)) return failure("WRONG_TYPE");
  if (kind.mode !== "read") {
    if (writesFieldUnderRate(state, operation)) return notACounter;
    const refusal = refusalByRule(state, operation, kind);
    return refusal === undefined ? applyWrite(state, operation, kind) : failure(refusal);
  }
  if (state.hasOverdue) spendOnDueGrants(state, operation);
  const outcome = kind.evaluate(state, operation, state.context.outcomeBytesLeft, () => state.commandTimeMs);
  return outcome.type === "error" || state.context.takesOutcome(outcome) ? outcome : failure("VALUE_TOO_LARGE");
}

/** True if the result of the operation depends on whether the clock in `ApplyContext.doubtedMs` is right. */
export function isInDoubt(state: State, operation: Operation): boolean {
  const kind = kindOf(operation);
  if (namesNoKey(operation)) return false;
  // The keys of other final operations are the names of locks, whose leases have both times.
  const isOnLock = kind.mode !== "read" && kind.isFinal === true && kind.covers === undefined;
  if (operation.database === systemDatabase || isOnLock) return false;
  let isFound = kind.dependsOnTime?.(state, operation) === true;
  const check = (database: Database, key: Uint8Array): void => {
    isFound ||= isKeyInDoubt(state, { database, key });
  };
  eachKey(operation, check);
  eachImpliedKey(state, operation, check);
  return isFound;
}

/**
 * True for an EXPIRE outside a transaction or script, on a key that has no expiry. It counts from the clock even in doubt:
 * the INCR before it has been applied, and a refusal would leave that counter without an end for good.
 */
function isFirstExpiry(state: State, operation: Operation): boolean {
  if (operation.type !== "expire" || state.journal.isOpen || isKeyInDoubt(state, operation)) return false;
  return !hasExpiry(state, operation.database, operation.key);
}

/** A write may have an outcome of this size when the reply is full, so that additions and the like still succeed. */
const freeOutcomeBytes = 1_024;

/**
 * Applies a write, and keeps its outcome within the size of the reply. A write that returns stored data and changes
 * something calls `takesOutcome` itself before the change. All other outcomes are charged here.
 */
function applyWrite(state: State, operation: Operation, kind: WriteKind<Operation>): OutcomeValue {
  const { context } = state;
  const { outcomeBytesLeft } = context;
  const result = kind.apply(state, operation);
  const outcome = result.type === "unmet" ? result.outcome : result;
  if (result.type !== "unmet" && result.type !== "error") context.hasEffects = true;
  const isCharged = context.outcomeBytesLeft !== outcomeBytesLeft;
  if (isCharged || outcomeBytes(outcome) <= freeOutcomeBytes || context.takesOutcome(outcome)) return outcome;
  if (outcome.type === "error") return failure(outcome.code);
  return failure(result.type === "unmet" ? "VALUE_TOO_LARGE" : "INDOUBT");
}

/** True if a key of the operation has a type that the operation does not accept. */
function hasWrongType(state: State, operation: Operation, { on, keys, mode }: AnyKind): boolean {
  const { collections } = state.counters;
  const { database } = operation;
  if (keys === null || database === null || database === systemDatabase) return false;
  const wanted = typeof on === "function" ? on(operation) : (on ?? "string");
  const isHidden = database >= firstFieldDatabase;
  // Operations can change no hidden entries except fields, which are counters or strings.
  if (isHidden && !(isFieldDatabase(database) && (wanted === "string" || wanted === "anything"))) return true;
  const type = isHidden ? "hash" : wanted;
  if (type === "anything" || type === "nothing" || (type === "string" && collections.size === 0)) return false;
  let isWrong = false;
  eachKey(operation, (of, key) => {
    if (of >= firstFieldDatabase) {
      isWrong ||= mode !== "read" && !mayHaveField(state, of, key);
      return;
    }
    const id = findForRead(state, of, key);
    isWrong ||= id >= 0 && collections.typeOf(id) !== type;
  });
  return isWrong;
}

/** A hash that is older than the rate of its key can only lose fields. */
function writesFieldUnderRate(state: State, operation: Operation): boolean {
  if ((operation.database ?? 0) < firstFieldDatabase || operation.type === "delete") return false;
  let isFound = false;
  eachKey(operation, (database, key) => void (isFound ||= isFieldUnderRate(state, database, key)));
  return isFound;
}

/** Returns the error code if the rule of a key allows only additions, and the operation is none. */
function refusalByRule(
  { counters: { rules } }: State,
  operation: Operation,
  kind: WriteKind<Operation>,
): ErrorCode | undefined {
  if (!rules.hasOnlyUp && !rules.hasKeep) return undefined;
  const grows = kind.growsOnly?.(operation) === true;
  const keeps = kind.keepsUsage?.(operation) ?? grows;
  if (grows && keeps) return undefined;
  let code: ErrorCode | undefined;
  eachKey(operation, (database, key) => {
    const rule = rules.inherited(database, key);
    if (rule.onlyUp && !grows) code = "ONLY_UP";
    else if (keepsWindows(rule) && !keeps) code ??= "KEPT";
  });
  return code;
}

/** Removes expired keys that the operation names or implies. Reads of whole databases remove nothing. */
function removeOverdueOf(state: State, operation: Operation): void {
  if (namesNoKey(operation)) return;
  // A release makes grants due in the middle of a transaction, whose reads have no right to change their counters.
  const remove = isRead(operation) ? removeExpiredKey : removeOverdueKey;
  eachKey(operation, (database, key) => remove(state, database, key));
  eachImpliedKey(state, operation, (database, key) => removeOverdueKey(state, database, key));
}

/** Each read of a counter whose grants are due computes their end again. */
function spendOnDueGrants({ counters, budget, logTimeMs }: State, operation: Operation): void {
  eachKey(operation, (database, key) => {
    const id = counters.find(database, key);
    if (id >= 0 && counters.grants.isDue(id, logTimeMs)) budget.spend(counters.grants.stepsOf(id));
  });
}

/** Executes a read that is not logged: see {@link ReadKind.evaluate}. */
export function evaluateRead(
  state: State,
  operation: ReadOperation,
  bytesMax: number,
  nowMs: () => number = () => state.logTimeMs,
): OutcomeValue {
  const kind = kindOf(operation) as ReadKind<Operation>;
  if (state.context.doubtedMs !== 0 && isInDoubt(state, operation)) return timeInDoubt;
  if (hasWrongType(state, operation, kind)) return failure("WRONG_TYPE");
  try {
    if (state.hasOverdue) spendOnDueGrants(state, operation);
    return kind.evaluate(state, operation, bytesMax, nowMs);
  } catch (error) {
    return refusalOfSteps(error, operation);
  }
}

/** The number of keys that the read names, and of those that exist. 0 and 0 for reads that do not count. */
export function lookupsOf(
  operation: ReadOperation,
  outcome: OutcomeValue,
): { readonly hits: number; readonly keys: number } {
  const kind = kindOf(operation) as ReadKind<Operation>;
  if (kind.hits === undefined || outcome.type === "error") return { hits: 0, keys: 0 };
  let count = 0;
  kind.keys?.(operation, () => void count++);
  return { hits: kind.hits(outcome), keys: count };
}
