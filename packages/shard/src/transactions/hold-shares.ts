/**
 * Divides commands on holds whose counters are on several shards. The entry under the hold's id is the primary entry.
 * Each other slot that has counters of the hold has a part, under a name in that slot. So every operation names one
 * key:
 *
 *   Q.HOLD cart:17 600000 ADD stock:7 -2 ADD coupons -1      HOLD cart:17 (no amounts) · HOLD part1 stock:7 -2 · HOLD part2 coupons -1
 *   Q.SETTLE cart:17                                         SETTLE cart:17 · SETTLE part1 · SETTLE part2
 *
 * Parts do not end by themselves: see `HoldParts`.
 */
import { slotCount } from "@quipu/routing";
import {
  bytesOf,
  defaultLimits,
  holdFingerprint,
  isEscrowOperation,
  itemsOf,
  type KeyName,
  keyText,
  numberOf,
  type Operation,
  type OutcomeValue,
  type ReadOperation,
  type Shares,
  sharesOfHold,
  type TransactionCommand,
} from "@quipu/state";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;

export type HoldCommand = Variant<"settle" | "release" | "extend">;

/** A hold, as its primary shard reports it. */
export interface KnownHold {
  readonly isOpen: boolean;
  readonly expiresAtMs: number;
  readonly counters: readonly Uint8Array[];
  readonly indexes: readonly number[];
  readonly parts: readonly {
    readonly key: Uint8Array;
    readonly counters: readonly Uint8Array[];
    readonly indexes: readonly number[];
  }[];
}

/**
 * True for settle, release and extend. They do not name all keys that they change, so the coordinator has to read the
 * hold first.
 */
export function isHoldCommand(operation: Operation): operation is HoldCommand {
  return operation.type === "settle" || operation.type === "release" || operation.type === "extend";
}

/**
 * True if the coordinator reads the holds of the command before it begins, instead of probing them. The shards refuse
 * the whole command if one is not as it was read, so none may be changed twice.
 */
export function readsHoldsFirst(command: Operation | TransactionCommand): boolean {
  if (command.type !== "transaction") return isHoldCommand(command);
  const { atomicity, operations } = command;
  if (atomicity !== "all" || !operations.some(isHoldCommand) || !operations.every(isEscrowOperation)) return false;
  const names = operations.filter(({ type }) => type !== "add").map(({ database, key }) => keyText(database, key));
  return new Set(names).size === names.length;
}

export function shareHold(operation: Variant<"hold">): Shares {
  const { type, database, key: id, lifetimeMs, owner, user, upTo, amounts } = operation;
  const [primary, ...others] = sharesOfHold(id, amounts);
  const request = holdFingerprint(operation);
  const parts = others.map((part) => ({
    key: part.key,
    indexes: part.indexes,
    counters: part.amounts.map(({ key }) => key),
  }));
  const spread = { type: "part", primary: id, request } as const;
  return {
    operations: [
      {
        ...operation,
        amounts: primary.amounts,
        spread: {
          type: "primary",
          request,
          indexes: primary.indexes,
          parts,
        },
      },
      // Do not spread `operation`: that takes V8 microseconds for each part.
      ...others.map(({ key, amounts: own }) => ({
        type,
        database,
        key,
        lifetimeMs,
        owner,
        user,
        upTo,
        amounts: own,
        spread,
      })),
    ],
    reply: { type: "hold", indexes: [primary.indexes, ...parts.map(({ indexes }) => indexes)] },
  };
}

/**
 * False if there is no such hold, or it was settled or released. The command then gets an impossible number of parts: if
 * the hold is open after all, its shard refuses that too, and touches no counter that the command does not name.
 */
function hasCounters(known: KnownHold | null): known is KnownHold {
  return known !== null && known.counters.length + known.parts.length > 0;
}

/** The primary entry decides whether a hold has expired. Its parts may still be open, so each share says so. */
function expiryOf({ isOpen, parts }: KnownHold): true | undefined {
  return isOpen || parts.length === 0 ? undefined : true;
}

export function shareRelease(operation: Variant<"release">, known: KnownHold | null): Shares {
  const reply = { type: "sum", isWrite: true } as const;
  if (!hasCounters(known)) return { operations: [{ ...operation, parts: slotCount }], reply };
  const share = { ...operation, hasExpired: expiryOf(known) };
  const ofParts = known.parts.map(({ key, counters }) => ({ ...share, key, counters, parts: 0 }));
  return { operations: [{ ...share, counters: known.counters, parts: ofParts.length }, ...ofParts], reply };
}

/**
 * Divides an extend. Only the primary shard decides when the hold ends. The parts learn the time so that Q.HOLDS and
 * errors report it correctly.
 */
export function shareExtend(operation: Variant<"extend">, known: KnownHold | null): Shares {
  const parts = known?.parts ?? [];
  return { operations: [operation, ...parts.map(({ key }) => ({ ...operation, key }))], reply: { type: "same" } };
}

export function shareSettle(operation: Variant<"settle">, known: KnownHold | null): Shares {
  const { database, key, amounts } = operation;
  if (!hasCounters(known)) {
    // The reply under an idempotency key outlives the hold, and may be on the shard of a counter.
    const reads = (amounts ?? []).map((amount) => ({ type: "typeOf", database, key: amount.key }) as const);
    return { operations: [{ ...operation, amounts: [], parts: slotCount }, ...reads], reply: { type: "settle" } };
  }
  const { counters, indexes, parts } = known;
  // Only a hold with parts stores the indexes of its amounts. Without parts, they are in order.
  const own = { key, counters, indexes: parts.length === 0 ? counters.map((_, index) => index) : indexes };
  const placed = amounts?.map((amount, index) => ({ amount, index, name: nameOf(amount.key) }));
  const held = new Set<string>();
  const settles = [own, ...parts].map((share): Operation => {
    const names = placed === undefined ? [] : share.counters.map(nameOf);
    for (const name of names) held.add(name);
    const booked = placed?.filter(({ name }) => names.includes(name));
    return {
      ...operation,
      key: share.key,
      amounts: booked?.map(({ amount }) => amount) ?? null,
      indexes: booked?.map(({ index }) => index) ?? share.indexes,
      counters: share.counters,
      parts: share === own ? parts.length : 0,
      hasExpired: expiryOf(known),
    };
  });
  const others = (placed ?? []).filter(({ name }) => !held.has(name));
  const [primary, ...ofParts] = settles;
  if (operation.step !== undefined && others[0] !== undefined && primary?.type === "settle") {
    const reads = others.map(({ amount }) => ({ type: "typeOf", database, key: amount.key }) as const);
    return {
      operations: [{ ...primary, unheld: others[0].amount.key }, ...ofParts, ...reads],
      reply: { type: "settle" },
    };
  }
  return {
    operations: [...settles, ...others.map(({ amount }) => ({ type: "book", database, ...amount }) as const)],
    reply: { type: "settle" },
  };
}

function nameOf(key: Uint8Array): string {
  return Buffer.from(key).toString("latin1");
}

/** Decodes the outcome of `holdHead`. Returns null if the hold is forgotten, or never existed. */
export function knownHoldOf(outcome: OutcomeValue | undefined): KnownHold | null {
  if (outcome?.type !== "array") return null;
  const [isOpen, expiresAtMs, counters, indexes, parts] = outcome.items;
  return {
    isOpen: numberOf(isOpen) === 1,
    expiresAtMs: numberOf(expiresAtMs),
    counters: itemsOf(counters).map(bytesOf),
    indexes: itemsOf(indexes).map(numberOf),
    parts: itemsOf(parts).map((part) => {
      const [key, own, at] = itemsOf(part);
      return { key: bytesOf(key), counters: itemsOf(own).map(bytesOf), indexes: itemsOf(at).map(numberOf) };
    }),
  };
}

/**
 * Like {@link knownHoldOf}, for an outcome that may be stale. The counters of a hold never change, but its id can be
 * reused once the hold is forgotten. Returns undefined if there is no such hold, or it ended so long ago that the id
 * may belong to another hold by the time the command runs.
 */
export function lastingHold(head: OutcomeValue | undefined, nowMs: number): KnownHold | undefined {
  const hold = knownHoldOf(head);
  return hold !== null && nowMs < hold.expiresAtMs + defaultLimits.holdRetentionMs / 2 ? hold : undefined;
}

/** Returns the operation that reads the head of a hold. */
export function askHold({ database, key }: KeyName): ReadOperation & KeyName {
  return { type: "holdHead", database, key };
}
