/** The grants of one counter as a list, and its stored form (docs/design/books.md#grants). */
import { ByteReader, ByteWriter, codec } from "@quipu/core";
import { listOf } from "../common/codec-fields.ts";
import type { StoredGrants } from "../common/counter-entry.ts";

export const revocations = ["none", "revoked", "chargedBack"] as const;

const { varint } = codec;

export const totalsFields = {
  amount: varint,
  /** The part that it has lost at its end, or for which the counter had no room at its start. */
  expired: varint,
  /** The part that it has lost since its revocation. */
  revoked: varint,
  revocation: codec.oneOf(revocations),
};

/** What is known of a grant for as long as its id is. The rest of its amount is left, or was spent. */
export type GrantTotals = codec.ValueOf<typeof totalsFields>;

export const grantCodec = codec.struct({
  ...totalsFields,
  id: codec.bytes,
  /** The `ownerPrefix` of the user toward whose limits its id counts. */
  user: codec.bytes,
  /** Includes what is held. */
  left: varint,
  /** 0 once it has started. Until then, `left` is no part of the counter's value. */
  startsAtMs: varint,
  /** Infinity if it has no end. */
  expiresAtMs: codec.mapped(
    varint,
    (ms: number) => (ms === Infinity ? 0 : ms),
    (ms) => ms || Infinity,
  ),
  /**
   * 0 until it has ended or was revoked. Then about the time of that, and higher than for all earlier grants that still
   * matter to a hold. A transaction with an intent on the counter delays an end.
   */
  closedAt: varint,
  /** If it was revoked: what the open holds would have taken from other grants before this one. */
  ahead: varint,
});

/** Amounts are safe integers, and so is the sum of `left` over the grants of a counter. Times are log time. */
export type Grant = codec.ValueOf<typeof grantCodec>;

const listCodec = listOf(grantCodec);
const writer = new ByteWriter(256);
const reader = new ByteReader();

export const isWaiting = (grant: Grant): boolean => grant.startsAtMs > 0;
export const isClosed = (grant: Grant): boolean => grant.closedAt > 0;
export const isSpendable = (grant: Grant): boolean => grant.startsAtMs === 0 && grant.closedAt === 0;

/** True if nothing is left of a grant, and its receipt does not say yet why. Without that, it counts as spent. */
export const isUnfiled = (grant: Grant): boolean =>
  grant.left === 0 && (grant.expired > 0 || grant.revocation !== "none");

const staysListed = (grant: Grant): boolean => grant.left > 0 || isUnfiled(grant);

export function spentOf({ amount, left, expired, revoked }: GrantTotals & Pick<Grant, "left">): number {
  return amount - left - expired - revoked;
}

export function sumLeft(grants: readonly Grant[], isCounted: (grant: Grant) => boolean = () => true): number {
  return grants.reduce((sum, grant) => (isCounted(grant) ? sum + grant.left : sum), 0);
}

/** Returns the part of the counter's value that its grants make up. */
export const sumStarted = (grants: readonly Grant[]): number => sumLeft(grants, (grant) => !isWaiting(grant));

/** Returns the grants in the order in which they are spent: the closed ones, then by their ends, then the oldest first. */
export function inOrder(grants: readonly Grant[]): readonly Grant[] {
  const byEnd = (left: Grant, right: Grant): number =>
    left.expiresAtMs === right.expiresAtMs ? 0 : left.expiresAtMs - right.expiresAtMs;
  return grants.toSorted((left, right) =>
    isClosed(left) && isClosed(right)
      ? left.closedAt - right.closedAt
      : Number(isClosed(right)) - Number(isClosed(left)) || byEnd(left, right),
  );
}

/** Returns the stored form of grants that are {@link inOrder}; null if none has to be stored. */
export function storeGrants(all: readonly Grant[]): StoredGrants | null {
  const grants = all.filter(staysListed);
  if (grants.length === 0) return null;
  writer.reset();
  listCodec.write(writer, grants);
  return { list: writer.copy(), spendable: sumLeft(grants, isSpendable) };
}

/** Returns the grants of which something is left, and the unfiled ones. */
export function listGrants(stored: StoredGrants | null): readonly Grant[] {
  if (stored === null) return [];
  const grants = decodeGrants(stored.list);
  return takeFrom(grants, sumLeft(grants, isSpendable) - stored.spendable, isSpendable);
}

/** Returns the grants as they were when the list was written. */
export function decodeGrants(list: Uint8Array): readonly Grant[] {
  reader.reset(list);
  return listCodec.read(reader);
}

/** Takes up to `amount` from the first grants that `mayTake` accepts. */
export function takeFrom(
  grants: readonly Grant[],
  amount: number,
  mayTake: (grant: Grant) => boolean,
): readonly Grant[] {
  let rest = amount;
  const after: Grant[] = [];
  for (const grant of grants) {
    const taken = mayTake(grant) ? Math.min(rest, grant.left) : 0;
    rest -= taken;
    const next = taken === 0 ? grant : { ...grant, left: grant.left - taken };
    if (staysListed(next)) after.push(next);
  }
  return after;
}

/** Returns the grant with only `left` remaining. The difference counts as revoked or expired. */
export function cutTo(grant: Grant, left: number): Grant {
  const lost = grant.left - left;
  if (lost === 0) return grant;
  return grant.revocation === "none"
    ? { ...grant, left, expired: grant.expired + lost }
    : { ...grant, left, revoked: grant.revoked + lost };
}

/** Returns what a grant of this amount has left after it has paid what was spent beyond all credit. */
export function afterDebt(amount: number, others: readonly Grant[], value: number): number {
  return Math.max(0, amount - Math.max(0, sumStarted(others) - value));
}
