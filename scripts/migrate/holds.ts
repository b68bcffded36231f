/** Converts the holds of an old build, and the receipts of its grants. */
import { invariant, lsn } from "@quipu/core";
import {
  exportedContent,
  exportedHolds,
  exportedMark,
  isInOneSlot,
  type Position,
  type SlotEntry,
  type SlotEntryOf,
} from "@quipu/state";
import { compareBytes } from "@quipu/tables/common/store-key";
import { type HoldContent, holdExpired, holdSettled, type Spread, spreadHold } from "@quipu/tables/holds/hold";
import { emptyReceipt, partsOfReceiptName } from "@quipu/tables/holds/receipt";
import { ownerOf } from "@quipu/tables/common/owners";
import type { KeyName } from "@quipu/tables/common/keys";
import type { Migration } from "./migration.ts";
import type { OldAmount, OldContent, OldHold, OldHoldContent, OldState } from "./old-types.ts";

const noUser = new Uint8Array(0);

export function holdAt(holds: NonNullable<OldState["holds"]>, id: number): OldHold {
  const times = { openedAtMs: holds.openedAtMs(id), endsAtMs: holds.endsAtMs(id) };
  return (
    holds.found?.(id) ?? {
      ...times,
      state: holds.state(id),
      user: noUser,
      granted: 0,
      content: () => holds.content(id),
    }
  );
}

/** Today a counter with grants always has a mark. Only its own holds and receipts are compared with it. */
export function markOf({ heldMark = null, grants = null }: OldContent): Position | null {
  return exportedMark(heldMark ?? (grants === null ? null : { lsn: lsn(1), index: 0 }));
}

export function openHoldEntries(
  state: OldState,
  holds: NonNullable<OldState["holds"]>,
  id: number,
): readonly SlotEntryOf<"hold">[] {
  const { user, openedAtMs, endsAtMs: expiresAtMs, content } = holdAt(holds, id);
  const converted = contentOf(state, holds.database(id), content());
  return exportedHolds({
    key: holds.name(id),
    user,
    fingerprint: holds.fingerprintOf(id),
    openedAtMs,
    expiresAtMs,
    content: converted,
  });
}

export function endedHoldEntries(
  state: OldState,
  { database, key }: KeyName,
  hold: OldHold,
): readonly SlotEntryOf<"endedHold">[] {
  const { user, openedAtMs, endsAtMs: endedAtMs } = hold;
  const head = { type: "endedHold", key, user, openedAtMs, endedAtMs } as const;
  if (hold.state !== holdExpired)
    return [{ ...head, how: hold.state === holdSettled ? "settled" : "released", content: null }];
  const content = exportedContent(contentOf(state, database, hold.content()));
  const entries = isInOneSlot(key, content) ? [{ name: key, content }] : spreadHold(key, content, `${openedAtMs}`);
  return entries.map((each) => ({ ...head, key: each.name, how: "expired", content: each.content }));
}

export function receiptEntry(
  migration: Migration,
  state: OldState,
  { database, key: name }: KeyName,
  hold: OldHold,
): SlotEntry {
  const parts = partsOfReceiptName(name);
  invariant(parts !== undefined, "a receipt has the name of a hold");
  const { counters, limits } = state;
  const { user, granted: amount } = hold;
  const counter = counters.find(database, parts.key);
  const content = counter < 0 ? undefined : counters.content(counter);
  const grants = content?.grants ? migration.build.code.listGrants(content.grants) : [];
  const listed = grants.find(({ id }) => compareBytes(id, parts.id) === 0);
  // Without a mark, a revocation takes nothing. The old build does not know how much of such a grant was spent.
  const mark = content !== undefined && listed?.hasEnded === false ? markOf(content) : null;
  if (listed === undefined) migration.notes.count("unlistedGrants");
  const request = { type: "grant", database, key: parts.key, id: parts.id, amount, user: ownerOf(user) };
  migration.requests.guess({ ...request, endsAtMs: listed?.endsAtMs ?? null });
  const untilMs = hold.endsAtMs + (limits.holdRetentionMs ?? 0);
  return { type: "receipt", ...parts, user, untilMs, receipt: { ...emptyReceipt, amount, mark } };
}

/** Notes the requests without amounts that may have ended a hold, for when they are no longer in the log. */
export function guessEnd({ requests }: Migration, name: KeyName, { state }: OldHold): void {
  if (state === holdSettled)
    requests.guess({ type: "settle", ...name, amounts: null, counters: [], places: [], parts: 0 });
  else if (state !== holdExpired) requests.guess({ type: "release", ...name, parts: 0 });
}

function contentOf(state: OldState, database: number, { owner, amounts, spread }: OldHoldContent): HoldContent {
  const converted = amounts.map((amount) => {
    const {
      key,
      delta,
      mark,
      windowEndMs = windowEndOf(state, database, amount),
      afterGrantMs: afterGrant = 0,
    } = amount;
    return { key, delta, mark, windowEndMs, afterGrant, stream: null };
  });
  return { owner, amounts: converted, spread: spread && spreadOf(spread) };
}

/** 26efaf5e did not store the window that admitted an amount. If its counter is still there, it is the current one. */
function windowEndOf({ counters }: OldState, database: number, { key, mark }: OldAmount): number {
  const id = counters.find(database, key);
  if (id < 0 || mark === null || counters.rules?.find(database, key).window === null) return 0;
  const { heldMark, expiresAtMs } = counters.content(id);
  return heldMark?.lsn === mark.lsn && heldMark.index === mark.index ? Math.max(0, expiresAtMs) : 0;
}

function spreadOf(spread: NonNullable<OldHoldContent["spread"]>): Spread {
  if (spread.type === "part") return { type: "part", primary: (spread.primary ?? spread.anchor) as Uint8Array };
  const parts = spread.parts.map(({ key, places, counters }) => ({ key, indexes: places, counters }));
  return { type: "primary", indexes: spread.places, parts };
}
