/** The fields of the operations that open and settle a hold, and the right to end one. */
import { codec } from "@quipu/core";
import {
  bytesList,
  bytesOrNull,
  fingerprintCodec,
  keyFields,
  listOf,
  userBeforeFlag,
} from "@quipu/tables/common/codec-fields";
import { beginsWith } from "@quipu/tables/common/store-key";
import { amountFields, type FoundHold, indexesCodec, spreadCodec } from "@quipu/tables/holds/hold";
import type { MayBeInBatch, MayHaveExpired } from "./known-hold.ts";

/**
 * What to do of a command on an open hold. A transaction in escrow does it in two halves: "check" changes nothing, and
 * returns an error unless the command is sure to succeed later; "decided" applies it, and refuses nothing.
 */
export type Phase = "whole" | "check" | "decided";

export const expiryFields: codec.Fields<MayHaveExpired> = { hasExpired: codec.optional(codec.constant<true>(true)) };

export interface LimitedToWritable {
  /** Prefixes of the keys that the user may change. Undefined if the user may change all keys. */
  readonly writable?: readonly Uint8Array[] | undefined;
}

/** The last fields of such a command. */
export const writableFields: codec.Fields<LimitedToWritable & MayBeInBatch> = {
  writable: codec.optional(bytesList),
  isInBatch: codec.constant<true | undefined>(undefined),
};

const amountsCodec = listOf(codec.struct(amountFields));

export const holdFields = {
  ...keyFields,
  lifetimeMs: codec.safeInteger,
  owner: bytesOrNull,
  /** The user toward whose limits the hold counts when it has ended. */
  user: userBeforeFlag,
  /** If true, a counter with less than the wanted amount gives what it has, as long as that is not zero. */
  upTo: codec.flag,
  /** The amounts to hold; each counter appears once. */
  amounts: amountsCodec,
  /** Set if this is one shard's share of a cross-shard request; otherwise null. */
  spread: spreadCodec({ request: fingerprintCodec }),
};

/** Opens a hold. `key` is the id of the hold. */
export type Hold = { readonly type: "hold" } & codec.ValueOf<typeof holdFields>;

export const settleFields = {
  ...keyFields,
  /** With "part", the hold stays open with the rest. With "grow", it books nothing, and reserves up to the amounts. */
  step: codec.oneOf([undefined, "part", "grow"]),
  /** Set by the coordinator if such a step names a counter that no entry of the hold has. */
  unheld: codec.optional(codec.bytes),
  /**
   * The totals since the hold was opened; each counter appears once, and the rest of the hold is released. Null means all
   * that is held.
   */
  amounts: codec.nullable(amountsCodec),
  /** The counters of the hold, if a cross-shard transaction must put intents on them. */
  counters: bytesList,
  /**
   * The indexes of the amounts in the client's request. If there are any, the outcome has each index before its value.
   */
  indexes: indexesCodec,
  /** The number of parts of the hold that get the same command in the same transaction. */
  parts: codec.varint,
  ...expiryFields,
  ...writableFields,
};

/** Settles a hold. `key` is the id of the hold. */
export type Settle = { readonly type: "settle" } & codec.ValueOf<typeof settleFields>;

/**
 * Checks a user's right to end or extend a hold. Such a command names only the hold's id, but changes how much others
 * can take of its counters, which are known only when it is applied. So if the user may not change all keys, the
 * command carries the prefixes that the user may change.
 *
 * True if the user may change all counters of the hold, also those on other shards. The hold must have its content.
 */
export function mayChangeAll(hold: FoundHold, { writable }: LimitedToWritable): boolean {
  if (writable === undefined) return true;
  const { amounts, spread } = hold.content();
  const elsewhere = spread?.type === "primary" ? spread.parts.flatMap(({ counters }) => counters) : [];
  return [...amounts.map(({ key }) => key), ...elsewhere].every((key) =>
    writable.some((prefix) => beginsWith(key, prefix)),
  );
}
