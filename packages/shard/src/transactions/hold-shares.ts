/**
 * Commands on holds whose counters are on several shards. The entry under the id is the primary; each other slot that has
 * counters of the hold has a part, under a name in that slot. So every operation names one key:
 *
 *   Q.HOLD cart:17 600000 ADD stock:7 -2 ADD coupons -1      HOLD cart:17 (no amounts) · HOLD part1 stock:7 -2 · HOLD part2 coupons -1
 *   Q.SETTLE cart:17                                         SETTLE cart:17 · SETTLE part1 · SETTLE part2
 *
 * Parts do not end by themselves: see hold-parts.ts.
 */
import {
  defaultLimits,
  holdFingerprint,
  type KeyName,
  type Operation,
  type OutcomeValue,
  type ReadOperation,
  sharesOfHold,
} from "@quipu/state";
import { slotCount } from "@quipu/routing";
import type { Shares } from "./reply-plan.ts";
import { itemsOf, numberOf } from "./outcome-parts.ts";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;

export type HoldCommand = Variant<"settle" | "release" | "extend">;

/** What the primary says of its hold. */
export interface KnownHold {
  readonly isOpen: boolean;
  readonly endsAtMs: number;
  readonly counters: readonly Uint8Array[];
  readonly places: readonly number[];
  readonly parts: readonly {
    readonly key: Uint8Array;
    readonly counters: readonly Uint8Array[];
    readonly places: readonly number[];
  }[];
}

/** These commands do not name all keys that they change, so the coordinator has to look at the hold first. */
export function isHoldCommand(operation: Operation): operation is HoldCommand {
  return operation.type === "settle" || operation.type === "release" || operation.type === "extend";
}

export function shareHold(operation: Variant<"hold">): Shares {
  const { type, database, key: id, lifetimeMs, owner, upTo, amounts } = operation;
  const [primary, ...others] = sharesOfHold(id, amounts);
  const request = holdFingerprint(operation);
  const parts = others.map((part) => ({
    key: part.key,
    places: part.places,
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
          places: primary.places,
          parts,
        },
      },
      // Without a spread of the operation, which takes V8 microseconds for each part.
      ...others.map(({ key, amounts: own }) => ({
        type,
        database,
        key,
        lifetimeMs,
        owner,
        upTo,
        amounts: own,
        spread,
      })),
    ],
    reply: { type: "hold", places: [primary.places, ...parts.map(({ places }) => places)] },
  };
}

/** `known`: null if there is no such hold, so that the shard of the id refuses the command. */
export function shareRelease(operation: Variant<"release">, known: KnownHold | null): Shares {
  const parts = known?.parts ?? [];
  return {
    operations: [{ ...operation, parts: parts.length }, ...parts.map(({ key }) => ({ ...operation, key, parts: 0 }))],
    reply: { type: "sum", isWrite: true },
  };
}

/** Only the primary says when the hold ends. The parts learn of it so that Q.HOLDS and errors give the right time. */
export function shareExtend(operation: Variant<"extend">, known: KnownHold | null): Shares {
  const parts = known?.parts ?? [];
  return { operations: [operation, ...parts.map(({ key }) => ({ ...operation, key }))], reply: { type: "same" } };
}

export function shareSettle(operation: Variant<"settle">, known: KnownHold | null): Shares {
  const { database, key, amounts } = operation;
  // No amounts and too many parts: if the hold is open after all, its shard refuses this too, and the next attempt knows it.
  if (known === null || (amounts === null && !known.isOpen && known.counters.length + known.parts.length === 0)) {
    // The reply under an idempotency key outlives the hold, and may be on the shard of a counter.
    const reads = (amounts ?? []).map((amount) => ({ type: "typeOf", database, key: amount.key }) as const);
    return { operations: [{ ...operation, amounts: [], parts: slotCount }, ...reads], reply: { type: "settle" } };
  }
  const { counters, places, parts } = known;
  // Only a hold with parts knows the places of its amounts; without, they are in order.
  const own = { key, counters, places: parts.length === 0 ? counters.map((_, place) => place) : places };
  const placed = amounts?.map((amount, place) => ({ amount, place, name: nameOf(amount.key) }));
  const held = new Set<string>();
  const settles = [own, ...parts].map((share): Operation => {
    const names = placed === undefined ? [] : share.counters.map(nameOf);
    for (const name of names) held.add(name);
    const booked = placed?.filter(({ name }) => names.includes(name));
    return {
      ...operation,
      key: share.key,
      amounts: booked?.map(({ amount }) => amount) ?? null,
      places: booked?.map(({ place }) => place) ?? share.places,
      counters: share.counters,
      parts: share === own ? parts.length : 0,
    };
  });
  const others = (placed ?? []).filter(({ name }) => !held.has(name));
  return {
    operations: [...settles, ...others.map(({ amount }) => ({ type: "book", database, ...amount }) as const)],
    reply: { type: "settle" },
  };
}

function nameOf(key: Uint8Array): string {
  return Buffer.from(key).toString("latin1");
}

/** Reads the outcome of `holdHead`. Null: the hold is forgotten, or there was none. */
export function knownHoldOf(outcome: OutcomeValue | undefined): KnownHold | null {
  if (outcome?.type !== "array") return null;
  const [isOpen, endsAtMs, counters, places, parts] = outcome.items;
  return {
    isOpen: numberOf(isOpen) === 1,
    endsAtMs: numberOf(endsAtMs),
    counters: itemsOf(counters).map(bytesOf),
    places: itemsOf(places).map(numberOf),
    parts: itemsOf(parts).map((part) => {
      const [key, own, at] = itemsOf(part);
      return { key: bytesOf(key), counters: itemsOf(own).map(bytesOf), places: itemsOf(at).map(numberOf) };
    }),
  };
}

/**
 * The same for an outcome that may be stale. The counters of a hold never change, but its id can be used again when the hold is forgotten. Undefined:
 * there is no such hold, or it ended so long ago that the id may be that of another one by the time the command runs.
 */
export function lastingHold(head: OutcomeValue | undefined, nowMs: number): KnownHold | undefined {
  const hold = knownHoldOf(head);
  return hold !== null && nowMs < hold.endsAtMs + defaultLimits.holdRetentionMs / 2 ? hold : undefined;
}

/** The operation that asks for it. */
export function askHold({ database, key }: KeyName): ReadOperation {
  return { type: "holdHead", database, key };
}

function bytesOf(outcome: OutcomeValue | undefined): Uint8Array {
  return outcome?.type === "bytes" ? outcome.value : new Uint8Array(0);
}
