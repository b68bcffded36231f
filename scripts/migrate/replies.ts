/** Converts the idempotency keys of an old build, with their stored replies. */
import { invalidConfiguration } from "@quipu/core";
import { type OutcomeValue, ownedId, type SlotEntryOf } from "@quipu/state";
import { errorCodesByNumber } from "@quipu/tables/common/codec-outcome";
import { array, failure } from "@quipu/tables/common/outcome";
import type { Migration } from "./migration.ts";
import { idsOf, type OldReply, type OldReplyTable } from "./old-types.ts";
import type { KnownRequest } from "./requests.ts";

/** Begins a stored reply that has the outcome of each piece of a cross-shard request, and not the reply to the client. */
export const piecesMark: OutcomeValue = failure("CONNECTION_LOST");

export interface StoredReply extends OldReply {
  readonly slot: number;
  readonly id: Uint8Array;
  readonly untilMs: number;
}

export function* repliesInTable(table: OldReplyTable): Generator<StoredReply, void> {
  for (const id of idsOf(table)) {
    const key = Buffer.from(table.storeKey(id));
    const value = Buffer.from(table.storeValue(id));
    yield {
      slot: key.readUInt16BE(1),
      id: key.subarray(4),
      untilMs: table.expiry.timeOf(id),
      fingerprint: { low: value.readInt32LE(0), high: value.readInt32LE(4) },
      outcome: table.outcome(id),
      description: table.description?.(id),
    };
  }
}

/** Returns the ids under which a retry looks for an idempotency key or a session of the old build. */
export function idsToday({ build, writers }: Migration, id: Uint8Array): readonly Uint8Array[] {
  // Before 5c64e61b, all users shared their ids, and nothing says who has used one.
  return build.commit === "5c64e61b" ? [id] : [undefined, ...writers].map((owner) => ownedId(owner, id));
}

export function replyEntries(migration: Migration, stored: StoredReply): readonly SlotEntryOf<"reply">[] {
  const { build, requests } = migration;
  if (build.commit === "f026acd" && isHashedId(stored.id) && stored.untilMs > Date.now())
    noteHttpKey(migration, stored);
  const request = requests.find(stored.fingerprint);
  const pieces = piecesOf(migration, stored.outcome, request !== undefined);
  const outcome = pieces === undefined ? stored.outcome : replyOfPieces(migration, request, pieces);
  const entry = {
    ...stored,
    type: "reply",
    fingerprint: request?.fingerprint ?? stored.fingerprint,
    outcome: withCodesOfToday(migration, outcome),
    // 26efaf5e also described the counter's own bounds.
    description:
      stored.description?.type === "array" ? array(stored.description.items.slice(0, 5)) : stored.description,
  } as const;
  return idsToday(migration, stored.id).map((id) => ({ ...entry, id }));
}

/** Returns the outcomes of the pieces, unless the outcome is known to be the reply itself. */
function piecesOf(
  { build, shardCount }: Migration,
  outcome: OutcomeValue,
  isKnown: boolean,
): readonly OutcomeValue[] | undefined {
  if (outcome.type !== "array") return undefined;
  if (build.commit === "f026acd") return shardCount > 1 && !isKnown ? outcome.items : undefined;
  const [first, ...rest] = outcome.items;
  return first?.type === "error" && first.code === "CONNECTION_LOST" ? rest : undefined;
}

/** The old build made the reply anew for each retry, from its request. */
function replyOfPieces(
  { build, notes }: Migration,
  request: KnownRequest | undefined,
  pieces: readonly OutcomeValue[],
): OutcomeValue {
  if (request?.isWholePieces === true) return array(pieces);
  if (request?.type === "settle" || request?.type === "release") {
    const plan = { type: request.type === "settle" ? "settle" : "sum", count: pieces.length, probes: 0 };
    return build.code.makeReplies([plan], pieces)[0] as OutcomeValue;
  }
  notes.count("crossShardReplies");
  return failure("INDOUBT");
}

/** Some error codes were renamed, but their numbers have stayed. */
function withCodesOfToday(migration: Migration, outcome: OutcomeValue): OutcomeValue {
  if (outcome.type === "array") return array(outcome.items.map((item) => withCodesOfToday(migration, item)));
  if (outcome.type !== "error") return outcome;
  const code = errorCodesByNumber[migration.build.code.errorNumbers[outcome.code] ?? 0];
  if (code === undefined)
    throw invalidConfiguration(`a stored reply has the error ${outcome.code}, which no longer exists`);
  return { ...outcome, code };
}

/** Over HTTP, f026acd stored 16 bytes of a hash in place of the key. */
function isHashedId(id: Uint8Array): boolean {
  return id.length === 16 && id.some((byte) => byte < 0x20 || byte > 0x7e);
}

function noteHttpKey({ forgetsHttpKeys, notes }: Migration, { untilMs }: StoredReply): void {
  if (forgetsHttpKeys) return notes.count("httpKeys");
  throw invalidConfiguration(
    "this build stored only a hash of each Idempotency-Key of HTTP, so a retry of such a request would be applied again. " +
      `The keys expire 24 hours after their requests, one at ${new Date(untilMs).toISOString()}. Migrate when all have, ` +
      "or add --forget-http-keys if no client will retry a request that it sent to the old server",
  );
}
