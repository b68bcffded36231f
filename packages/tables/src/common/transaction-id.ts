/** Ids of transactions over shards, and other fields that their commands and their entries have in common. */
import { type Codec, codec } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { fingerprintCodec, keyFields, listOf } from "./codec-fields.ts";
import type { KeyName } from "./keys.ts";
import { readTermFields, termsOf, writeTerms } from "./once-terms.ts";
import { type ReplyPlan, replyPlanCodec } from "./reply-plan.ts";

/** `two`: prepare, decide. `three`: prepare, pre-commit at a majority of the participants (quorum-terminated). */
export type CommitProtocol = "two" | "three";

/** The keys whose rules decide how long the reply to a request is remembered. */
export interface RequestKeys {
  readonly named: readonly KeyName[];
  /** The counters that it changes by settling their holds in full. */
  readonly held: readonly KeyName[];
  /** True if some were left out for lack of room. Any rule may apply to those. */
  readonly isPartial: boolean;
}

/** The idempotency key of the whole transaction, which the primary shard stores. */
export interface TransactionOnce {
  readonly id: Uint8Array;
  readonly retentionMs: number;
  readonly bornAtMs: number | null;
  /** `forgetsRefusals` and `describes` mean the same as in a `once` command. */
  readonly forgetsRefusals?: true;
  readonly describes?: true;
  /** The first key in the primary slot. */
  readonly first: KeyName;
  /** Fingerprint of the whole request. */
  readonly fingerprint: { readonly low: number; readonly high: number };
  /** Set in a step if rules apply. The primary shard replaces them with their `retentionMs` and `refusalMs`. */
  readonly keys?: RequestKeys | undefined;
  readonly refusalMs?: number | undefined;
  /** The plan for the work that comes with this key. Without one, the reply is the list of all outcomes. */
  readonly plan?: ReplyPlan | undefined;
}

/** The number of phases. */
export const protocolCodec: Codec<CommitProtocol> = codec.mapped(
  codec.checked(codec.u8, (phases) => phases !== 2 && phases !== 3 && `a protocol of ${phases} phases`),
  (protocol: CommitProtocol) => (protocol === "two" ? 2 : 3),
  (phases) => (phases === 2 ? "two" : "three"),
);

const slotCodec = codec.checked(codec.u16, (slot) => slot >= slotCount && `no slot ${slot}`);
export const slotsCodec: Codec<readonly number[]> = codec.list(slotCodec, slotCount);

export const transactionIdCodec = codec.struct({
  primarySlot: slotCodec,
  node: codec.varint,
  incarnation: codec.varint,
  number: codec.varint,
});

/**
 * The permanently unique id of a transaction: the node and incarnation that began it, and a number. It also has the
 * lowest slot among the keys, which identifies the primary shard.
 */
export type TransactionId = codec.ValueOf<typeof transactionIdCodec>;

const keyName = codec.struct(keyFields);
const optionalFields = codec.struct<Pick<TransactionOnce, "keys" | "refusalMs" | "plan">>({
  keys: codec.optional(
    codec.struct<RequestKeys>({ named: listOf(keyName), held: listOf(keyName), isPartial: codec.flag }),
  ),
  refusalMs: codec.optional(codec.varint),
  plan: codec.optional(replyPlanCodec),
});

/** A transaction's idempotency key, if it has one. Its id and keys are views of the reader's buffer. */
export const onceCodec: Codec<TransactionOnce | null> = codec.nullable<TransactionOnce>({
  bytesMin: 13,
  write(writer, once) {
    writer.bytesWithLength(once.id);
    writeTerms(writer, once.retentionMs, once.bornAtMs, termsOf(once));
    keyName.write(writer, once.first);
    fingerprintCodec.write(writer, once.fingerprint);
    optionalFields.write(writer, once);
  },
  read: (reader) => ({
    id: reader.bytes(),
    ...readTermFields(reader),
    first: keyName.read(reader),
    fingerprint: fingerprintCodec.read(reader),
    ...optionalFields.read(reader),
  }),
});

/**
 * The age of transactions: by the start of the first attempt, then by id, so that no two are equally old. With wait-die
 * (Rosenkrantz, Stearns and Lewis, 1978), only an older transaction waits for a younger one. So there are no deadlocks.
 */
export interface Age {
  readonly startedAtMs: number;
  readonly transaction: TransactionId;
}

export function isOlder(left: Age, right: Age): boolean {
  const order =
    left.startedAtMs - right.startedAtMs ||
    left.transaction.node - right.transaction.node ||
    left.transaction.incarnation - right.transaction.incarnation ||
    left.transaction.number - right.transaction.number;
  return order < 0;
}

/** Returns the older of two ages. Null stands for no transaction. */
export function oldestOf(left: Age | null, right: Age | null): Age | null {
  if (left === null || right === null) return left ?? right;
  return isOlder(right, left) ? right : left;
}

/** The transaction id as a key for maps. */
export function transactionText({ primarySlot, node, incarnation, number }: TransactionId): string {
  return `${primarySlot}.${node}.${incarnation}.${number}`;
}

export const optionalAgeCodec: Codec<Age | null> = codec.nullable(
  codec.struct<Age>({ startedAtMs: codec.varint, transaction: transactionIdCodec }),
);
