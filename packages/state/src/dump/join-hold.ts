/**
 * Makes one hold of the entries in which it was exported. A shard that has never split may have no coordinator, and then
 * can't settle a hold in parts.
 */
import { type FoundHold, type HeldAmount, holdExpired, holdOpen } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";

/** Does nothing until all its entries are on this shard. The hold is open only if they all are. */
export function joinHold({ holds, slots, logTimeMs }: State, database: number, id: Uint8Array): void {
  const primary = slots === undefined ? holds.lookUp(database, id) : undefined;
  const { owner = null, spread } = primary?.content() ?? {};
  if (primary === undefined || spread?.type !== "primary") return;
  const shares = [{ key: id, indexes: spread.indexes }, ...spread.parts];
  const entries: FoundHold[] = [];
  const amounts: HeldAmount[] = [];
  for (const { key, indexes } of shares) {
    const entry = holds.lookUp(database, key);
    const own = entry?.content().amounts;
    if (entry === undefined || own?.length !== indexes.length) return;
    entries.push(entry);
    for (const [at, index] of indexes.entries()) amounts[index] = own[at] as HeldAmount;
  }
  const content = { owner, amounts, spread: null };
  const isOpen = entries.every(({ state }) => state === holdOpen);
  const open = isOpen && { fingerprint: holds.fingerprintOf(primary.id), end: holds.endOf(primary.id) };
  for (const { key } of shares) holds.drop(database, key);
  if (open) return holds.add(database, id, { ...content, ...open, user: primary.user, openedAtMs: primary.openedAtMs });
  // A retained entry must not end before one that it replaces.
  const expiresAtMs = Math.max(...entries.map((entry) => (entry.state === holdOpen ? logTimeMs : entry.expiresAtMs)));
  holds.closed.add(database, id, { ...primary, id: -1, state: holdExpired, expiresAtMs, content: () => content });
}
