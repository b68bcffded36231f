/**
 * Divides one command of a client into operations that each have their keys on one shard.
 *
 * For some commands, the work on one shard depends on the data of another: RENAME, MSETNX, Q.SETTLE, Q.RELEASE,
 * Q.EXTEND. Their shares begin with *probes*, operations that change nothing and return that data. The other operations
 * are built for the outcomes that the probes are assumed to have (see `revise`).
 */
import type { Int64 } from "@quipu/core";
import {
  decodeMoved,
  eachKey,
  itemsOf,
  numberOf,
  type Operation,
  type OutcomeValue,
  pairsByKey,
  refusalOfRename,
  type Shares,
} from "@quipu/state";
import { keySlot } from "@quipu/routing";
import {
  askHold,
  isHoldCommand,
  knownHoldOf,
  shareExtend,
  shareHold,
  shareRelease,
  shareSettle,
} from "./hold-shares.ts";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;

/** The outcomes of the probes of a command, in order. Empty if they are not known yet. */
export type Probed = readonly OutcomeValue[];

/** Returns the distinct slots of the keys that the operation names. */
export function slotsOf(operation: Operation): readonly number[] {
  const slots: number[] = [];
  eachKey(operation, (_, key) => void slots.push(keySlot(key)));
  // Most operations have one key, and a transaction may have thousands of them.
  return slots.length <= 1 ? slots : [...new Set(slots)];
}

/** The probes of a command in a transaction. They depend on nothing but the command. */
export function probesOf(operation: Operation): readonly Operation[] {
  if (isHoldCommand(operation)) return [askHold(operation)];
  const isSetIfNone = operation.type === "setMany" && operation.ifNoneExists;
  if ((operation.type !== "rename" && !isSetIfNone) || slotsOf(operation).length === 1) return [];
  const { database } = operation;
  if (operation.type === "setMany") return operation.pairs.map(({ key }) => ({ type: "typeOf", database, key }));
  const { key, target } = operation;
  return [
    // RENAMENX of a key to itself changes nothing, and is refused for the same reasons as the whole command.
    { type: "rename", database, key, target: key, ifAbsent: true },
    { type: "rename", database, key: target, target, ifAbsent: true },
    { type: "dump", database, key },
  ];
}

/**
 * Returns the operations that follow the probes, and the plan for the reply. `isOnOneShard` is true if all keys that
 * the command names are on one shard.
 */
export function sharesOf(operation: Operation, probed: Probed, isOnOneShard: boolean): Shares {
  const whole = { operations: [operation], reply: { type: "same" } } as const;
  switch (operation.type) {
    case "hold":
      return shareHold(operation);
    case "settle":
      return shareSettle(operation, knownHoldOf(probed[0]));
    case "release":
      return shareRelease(operation, knownHoldOf(probed[0]));
    case "extend":
      return shareExtend(operation, knownHoldOf(probed[0]));
    case "delete":
    case "exists":
    case "getMany":
    case "available":
    case "enterWindows":
      return slotsOf(operation).length === 1 ? whole : shareByKey(operation);
    case "setMany":
      return slotsOf(operation).length === 1 ? whole : shareSetMany(operation, probed);
    case "rename":
      return slotsOf(operation).length === 1 ? whole : shareRename(operation, probed, isOnOneShard);
    default:
      return whole;
  }
}

function shareByKey(operation: Variant<"delete" | "exists" | "getMany" | "available" | "enterWindows">): Shares {
  const { type, database, keys } = operation;
  // An MGET does not become GETs, which refuse hashes.
  const operations = keys.map((key) => ({ type, database, keys: [key] }));
  if (type === "getMany" || type === "available") return { operations, reply: { type: "lists" } };
  return { operations, reply: { type: "sum", isWrite: type !== "exists" } };
}

function shareSetMany({ database, pairs, ifNoneExists }: Variant<"setMany">, probed: Probed): Shares {
  const reply = { type: ifNoneExists ? "setIfNone" : "set" } as const;
  if (probed.some((type) => numberOf(type) !== 0)) return { operations: [], reply };
  const expiry = { type: "clear" } as const;
  // All values of one key are checked against its old value, as on one shard. So they stay in one operation.
  const operations = pairsByKey(pairs).map((ofKey): Operation => {
    if (ofKey.length > 1) return { type: "setMany", database, pairs: ofKey, ifNoneExists: false };
    const { key, value } = ofKey[0] as (typeof pairs)[number];
    return { type: "set", database, key, value, condition: "always", returnPrevious: false, expiry };
  });
  return { operations, reply };
}

function shareRename(operation: Variant<"rename">, probed: Probed, isOnOneShard: boolean): Shares {
  const { database, key, target, ifAbsent } = operation;
  const reply = { type: "rename", ifAbsent } as const;
  const [, ofTarget, description] = probed;
  const isTaken = ifAbsent && ofTarget?.type === "integer";
  if (description?.type !== "array" || isTaken || refusalOfRename(probed) !== undefined) {
    return { operations: [], reply, isRefused: true };
  }
  // The shard moves the value itself.
  if (isOnOneShard) return { operations: [operation], reply };
  const [value, expiry, collection] = itemsOf(description);
  const entry = {
    value: value?.type === "bytes" ? value.value : (integerOf(value) ?? 0),
    expiresAtMs: numberOf(expiry),
    collection: collection?.type === "bytes" ? decodeMoved(collection.value) : undefined,
  };
  return {
    operations: [
      { type: "delete", database, keys: [key] },
      { type: "putEntry", database, key: target, ...entry },
    ],
    reply,
  };
}

function integerOf(outcome: OutcomeValue | undefined): Int64 | null {
  return outcome?.type === "integer" ? outcome.value : null;
}

/** True if the operations that were made for `assumed` are right for `probed`, too. */
export function hasSameShares(operation: Operation, assumed: Probed, probed: Probed, isOnOneShard: boolean): boolean {
  const operationsFor = (outcomes: Probed): unknown => sharesOf(operation, outcomes, isOnOneShard).operations;
  return isEqual(operationsFor(assumed), operationsFor(probed));
}

/** Compares plain data deeply. */
function isEqual(left: unknown, right: unknown): boolean {
  if (left === right) return true;
  if (typeof left !== "object" || typeof right !== "object" || left === null || right === null) return false;
  if (left instanceof Uint8Array) return right instanceof Uint8Array && Buffer.compare(left, right) === 0;
  const entries = Object.entries(left);
  const others = right as Readonly<Record<string, unknown>>;
  return entries.length === Object.keys(right).length && entries.every(([name, each]) => isEqual(each, others[name]));
}
