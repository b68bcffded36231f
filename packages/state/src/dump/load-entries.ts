/**
 * Adds the entries of a complete export to a shard that serves clients (docs/design/export.md#importing). Nothing that the
 * shard has is replaced, so repeating an import is harmless.
 */
import { keySlot } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { collectionValue, companionContent } from "@quipu/tables/common/counter-entry";
import { fieldName, periodDatabaseOf, planDatabaseOf, ruleDatabaseOf } from "@quipu/tables/common/field-name";
import { type KeyName, keyText } from "@quipu/tables/common/keys";
import { array, failure, integer, type OutcomeValue } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { inOrder, storeGrants } from "@quipu/tables/counters/grant-list";
import { type HoldContent, holdExpired, holdReleased, holdSettled } from "@quipu/tables/holds/hold";
import { endAt } from "@quipu/tables/holds/hold-ends";
import { decodePass, encodePass, outlastsFlush, planHoldOf } from "@quipu/tables/holds/pass";
import { type KeyRule, packKeyRule } from "@quipu/tables/rules/key-rule";
import { planNumber } from "@quipu/tables/rules/plans";
import type { RuleHistory } from "@quipu/tables/rules/rule-history";
import type { State } from "@quipu/tables/state";
import { findForRead } from "../access/overdue.ts";
import { putField } from "../access/put-content.ts";
import { expiryOfNew } from "../access/windows.ts";
import { scoreInSet, SortedSet } from "../collections/sorted-set.ts";
import { isValidEntry } from "./check-entry.ts";
import { holdNameOf, type SharedEntry, type SlotEntry, type SlotEntryOf, slotOfEntry } from "./entries.ts";
import { canHold, earlierHolds, hasRoom, isNameHeld } from "./held-amounts.ts";
import { joinHold } from "./join-hold.ts";

export interface SlotImport extends KeyName {
  /** The log time of the export. Holds and idempotency keys get the time that they had left then. */
  readonly exportedAtMs: number;
  /** The least time for which a part of a hold stays. Its primary entry may come that much later. */
  readonly partsStayMs: number;
  readonly entries: readonly SlotEntry[];
}

/** Returns the indexes of the entries that were left out, because the shard has their keys. */
export function loadSlotEntries(state: State, operation: SlotImport): OutcomeValue {
  const { database, key, entries } = operation;
  const slot = keySlot(key);
  const isUsable = (entry: SlotEntry): boolean =>
    slotOfEntry(entry) === slot &&
    isValidEntry(state.limits, entry) &&
    (entry.type !== "members" || entries.length === 1);
  if (database >= systemDatabase || !entries.every(isUsable)) return failure("INVALID_ARGUMENT");
  if (state.context.exhausted !== 0 || !state.shardHasRoom(2 * entries.length, 0)) return failure("OVERLOADED");
  const [first] = entries;
  if (first?.type === "members") return loadMembers(state, database, first);
  const loader = new Loader(state, operation);
  const leftOut = entries.flatMap((entry, at) => (loader.load(entry) ? [] : integer(at)));
  state.noteOverdue();
  return array(leftOut);
}

/** A set spends its steps before it changes anything, so its members are alone in their operation. */
function loadMembers(state: State, database: number, entry: SlotEntryOf<"members">): OutcomeValue {
  const { key, of, members } = entry;
  const found = findForRead(state, database, key);
  const isTaken = found < 0 ? isNameHeld(state, { database, key }) : state.counters.collections.typeOf(found) !== of;
  if (isTaken) return array([integer(0)]);
  if (hasExpired(state, entry)) return array([]);
  const set = new SortedSet(state, { database, key }, of);
  for (const { member, score } of members) {
    if (set.scoreOf(member) !== undefined) return array([integer(0)]);
    set.add(of === "set" ? scoreInSet(member) : score, member);
  }
  if (set.size > state.limits.membersMax) return failure("VALUE_TOO_LARGE", { type: "collection", problem: "full" });
  const refusal = set.commit();
  if (refusal !== undefined) return refusal;
  if (found < 0 && set.size > 0) setExpiry(state, state.counters.find(database, key), entry.expiresAtMs);
  return array([]);
}

function hasExpired({ logTimeMs }: State, { expiresAtMs }: { readonly expiresAtMs: number | null }): boolean {
  return expiresAtMs !== null && expiresAtMs <= logTimeMs;
}

/** The target may have a rule with windows that the source lacked. */
function setExpiry(state: State, id: number, expiresAtMs: number | null): void {
  state.counters.setExpiry(id, expiresAtMs ?? expiryOfNew(state, id, -1));
}

const endedStates = { settled: holdSettled, released: holdReleased, expired: holdExpired } as const;

class Loader {
  readonly #state: State;
  readonly #database: number;
  readonly #ageMs: number;
  readonly #partsEndMs: number;
  /** The keys that the shard had before. The holds on them are left out too. */
  readonly #present = new Set<string>();

  constructor(state: State, { database, exportedAtMs, partsStayMs }: SlotImport) {
    this.#state = state;
    this.#database = database;
    this.#ageMs = Math.max(0, state.logTimeMs - exportedAtMs);
    this.#partsEndMs = state.logTimeMs + Math.min(partsStayMs, state.limits.holdLifetimeMaxMs);
  }

  /** Returns false if the shard has something else in the entry's place, or may have. */
  load(entry: SlotEntry): boolean {
    const { holds } = this.#state;
    const database = this.#database;
    const holdName = holdNameOf(entry);
    if (holdName !== undefined && holds.lookUp(database, holdName) !== undefined) return true;
    switch (entry.type) {
      case "key":
        return this.#key(entry);
      case "field":
        return this.#field(entry);
      case "members":
        return false;
      case "keyRule":
        return this.#companion(ruleDatabaseOf(database), entry.key, packKeyRule(entry.rule as KeyRule));
      case "plan":
        return this.#companion(planDatabaseOf(database), entry.key, planNumber(entry.plan));
      case "period":
        return this.#period(entry);
      case "hold":
      case "endedHold":
        return this.#holdEntry(entry);
      case "receipt":
        holds.putReceipt(
          { database, key: holdName as Uint8Array },
          entry.receipt,
          entry.user,
          this.#kept(entry.untilMs),
        );
        return true;
      case "endedPass":
        this.#endedPass(entry);
        return true;
      case "reply":
        this.#reply(entry);
        return true;
    }
  }

  /** A key whose window has closed since an earlier import has left that window behind, and must not come again. */
  #key(entry: SlotEntryOf<"key">): boolean {
    const state = this.#state;
    const { counters, holds, lsn, index, logTimeMs } = state;
    const { key, value, mark, drain } = entry;
    const name = { database: this.#database, key };
    const exists = counters.find(name.database, key) >= 0 || counters.windows.bytesOf(name) > 0;
    const earlier = exists || mark === null ? [] : earlierHolds(state, name, mark);
    const portions = earlier.flatMap((each) => each.portions);
    const suitsHolds =
      value === null || (typeof value === "object" ? !isNameHeld(state, name) : hasRoom(state, name, value, portions));
    if (exists || !suitsHolds) {
      this.#present.add(keyText(name.database, key));
      return false;
    }
    counters.windows.import(name, entry.windows);
    if (value === null) return true;
    for (const each of earlier) holds.giveBack(each.id, [each.amount]);
    const id = counters.ensure(name.database, key);
    counters.setWarned(id, entry.warned);
    counters.write(id, typeof value === "object" ? value.slice() : value, lsn, index);
    if (mark !== null) counters.setHeldMark(id, mark);
    counters.setGrants(id, storeGrants(inOrder(entry.grants)));
    for (const each of earlier) holds.take(each.id, [each.amount]);
    setExpiry(state, id, entry.expiresAtMs);
    if (drain === null) counters.rates.start(id);
    else counters.rates.set(id, { ...drain, changedAtMs: Math.min(drain.changedAtMs, logTimeMs) });
    return true;
  }

  #field(entry: SlotEntryOf<"field">): boolean {
    const state = this.#state;
    const { counters } = state;
    const { key, field, value } = entry;
    const hash = counters.find(this.#database, key);
    const name = fieldName(this.#database, key, field);
    const found = counters.find(name.database, name.key);
    if (hash < 0 ? isNameHeld(state, { database: this.#database, key }) : counters.collections.typeOf(hash) !== "hash")
      return false;
    if (found >= 0 && !counters.fields.isLeft(found)) return false;
    if (hasExpired(state, entry)) return true;
    const id = putField(state, name, typeof value === "object" ? value.slice() : value);
    counters.setWarned(id, entry.warned);
    if (hash < 0) setExpiry(state, counters.fields.ownerOf(id), entry.expiresAtMs);
    return true;
  }

  #companion(database: number, key: Uint8Array, value: number | Uint8Array): boolean {
    const { counters, lsn, index } = this.#state;
    const found = counters.find(database, key);
    if (found < 0) counters.write(counters.ensure(database, key), value, lsn, index);
    const present = found < 0 ? value : counters.value(found);
    if (typeof present !== "object" || typeof value !== "object") return present === value;
    return compareBytes(present, value) === 0;
  }

  #period({ key, stored }: SlotEntryOf<"period">): boolean {
    const { counters, lsn, index } = this.#state;
    const database = periodDatabaseOf(this.#database);
    const found = counters.find(database, key);
    if (found >= 0) return compareBytes(counters.collections.get(found)?.packed ?? collectionValue, stored) === 0;
    const id = counters.ensure(database, key);
    counters.write(id, collectionValue, lsn, index);
    counters.setCollection(id, companionContent(stored.slice()));
    return true;
  }

  #holdEntry(entry: SlotEntryOf<"hold" | "endedHold">): boolean {
    // The parts of a pass stay apart on any shard.
    const spread = planHoldOf(entry.key) === undefined ? entry.content?.spread : null;
    const id = spread?.type === "part" ? spread.primary : entry.key;
    // After a split, some replicas still have the ended holds of other slots.
    const mayBeJoined = id !== entry.key && this.#state.slots?.has(keySlot(id)) !== false;
    // An earlier import has made this part one with its hold.
    if (mayBeJoined && this.#state.holds.lookUp(this.#database, id)?.content().spread === null) return true;
    if (entry.type === "endedHold") this.#endedHold(entry);
    else if (!this.#hold(entry)) return false;
    if (spread) joinHold(this.#state, this.#database, id);
    return true;
  }

  #hold({ key, user, fingerprint, openedAtMs, expiresAtMs, content }: SlotEntryOf<"hold">): boolean {
    const database = this.#database;
    if (content.amounts.some((amount) => this.#present.has(keyText(database, amount.key)))) return false;
    if (!content.amounts.every((amount) => canHold(this.#state, database, amount))) return false;
    const { spread } = content;
    const asksOther = spread?.type === "part" && compareBytes(spread.primary, key) !== 0;
    const end = endAt(Math.max(expiresAtMs + this.#ageMs, asksOther ? this.#partsEndMs : 0));
    this.#state.holds.add(database, key, { ...content, user, fingerprint, openedAtMs, end });
    return true;
  }

  #endedHold({ key, user, how, openedAtMs, endedAtMs, content }: SlotEntryOf<"endedHold">): void {
    const { holds, limits } = this.#state;
    holds.closed.add(this.#database, key, {
      id: -1,
      state: endedStates[how],
      user,
      openedAtMs,
      receipt: undefined,
      expiresAtMs: this.#kept(endedAtMs + limits.holdRetentionMs) - limits.holdRetentionMs,
      contentBytes: 0,
      content: () => content as HoldContent,
    });
  }

  /** A lapsed pass is a hold, and gets the time that it had left. Its part must stay as long, or a report books it again. */
  #endedPass({ key, pass, user, untilMs }: SlotEntryOf<"endedPass">): void {
    const { closed } = this.#state.holds;
    if (!outlastsFlush(key, pass)) return closed.addReceipt(this.#database, key, pass, user, this.#kept(untilMs));
    const keptUntilMs = untilMs + this.#ageMs;
    closed.addReceipt(this.#database, key, encodePass({ ...decodePass(pass), keptUntilMs }), user, keptUntilMs);
  }

  /** Postpones the end of an ended hold or a receipt, but not beyond that of the entry that may replace it next. */
  #kept(untilMs: number): number {
    const { logTimeMs, limits } = this.#state;
    return Math.max(untilMs, Math.min(untilMs + this.#ageMs, logTimeMs + limits.holdRetentionMs));
  }

  #reply({ slot, id, untilMs, ...reply }: SlotEntryOf<"reply">): void {
    const { idempotency, pendingReplies } = this.#state;
    if (pendingReplies.get(slot, id) !== undefined || idempotency.find(slot, id, 0, id.length) !== undefined) return;
    idempotency.add(slot, id, 0, id.length, untilMs + this.#ageMs, { description: undefined, ...reply });
  }
}

/** Room for the tokens that the source has issued since the export, as after a restore. */
const tokensSkipped = 2 ** 40;
/** Tokens stay safe integers. */
const tokenMax = 2 ** 52;
const clientDatabases = Array.from({ length: systemDatabase }, (_, database) => database);

export function loadSharedEntry(state: State, entry: SharedEntry): void {
  const { fencingTokens, sessions, logTimeMs } = state;
  if (entry.type === "token") fencingTokens.raiseTo(Math.min(entry.token, tokenMax) + tokensSkipped);
  else if (entry.type === "ruleHistory") loadRuleHistory(state, entry.history);
  else if (entry.expiresAtMs > logTimeMs && sessions.find(entry.name, entry.expiresAtMs) < 0)
    sessions.revoke(sessions.add(entry.name, entry.expiresAtMs));
}

function loadRuleHistory(state: State, history: RuleHistory): void {
  const { counters, keyLagMs, clockMs, limits } = state;
  counters.rules.importHistory(history, {
    hasKeys: clientDatabases.some((each) => counters.databaseSize(each) > 0),
    hasStoredReplies: keyLagMs !== Infinity,
    bornUntilMs: clockMs + limits.idempotencyBornAheadMaxMs,
  });
  // From now on, the shard answers for the requests of the source, whose lag is unknown.
  state.keyLagMs = Math.min(keyLagMs, Number.MAX_SAFE_INTEGER);
}
