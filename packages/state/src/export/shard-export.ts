/**
 * Lists the content of a shard as the entries of a complete export (docs/design/export.md). The state must be a copy that
 * nobody else uses, without open transactions.
 */
import { ByteReader, stringOfBytes } from "@quipu/core";
import { keySlot, type SlotSet } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { readOutcome } from "@quipu/tables/common/codec-outcome";
import { prefixOfCustomer } from "@quipu/tables/common/customer-name";
import {
  fieldOf,
  periodDatabaseOf,
  planDatabaseOf,
  ruleDatabaseOf,
  windowDatabaseOf,
} from "@quipu/tables/common/field-name";
import { keyText } from "@quipu/tables/common/keys";
import type { EntryCursor } from "@quipu/tables/common/store-entry";
import { compareBytes } from "@quipu/tables/common/store-key";
import { listGrants } from "@quipu/tables/counters/grant-list";
import { type FoundHold, holdExpired, holdSettled, spreadHold } from "@quipu/tables/holds/hold";
import { partsOfReceiptName, receiptCodec } from "@quipu/tables/holds/receipt";
import { endOf, idempotencyPrefix, nameOffset } from "@quipu/tables/retained/retained-entry";
import { unpackKeyRule } from "@quipu/tables/rules/key-rule";
import type { State } from "@quipu/tables/state";
import { fieldsOf } from "../access/key-image.ts";
import { removeExpiredKey } from "../access/overdue.ts";
import { SortedSet } from "../collections/sorted-set.ts";
import { exportedMark, type SlotEntry, type SlotEntryOf } from "../dump/entries.ts";
import { exportedContent, exportedHolds, isInOneSlot } from "./exported-holds.ts";

export interface ExportedEntry {
  readonly database: number;
  readonly entry: SlotEntry;
}

/** The members that are read from a set at a time. */
const membersAtOnce = 1_000;

export class ShardExport {
  readonly #state: State;
  readonly #slots: SlotSet;
  /** By {@link placeOf}. A hold with counters in several slots is cut into parts, and is listed in the slot of each. */
  readonly #holds = new Map<number, number[]>();
  /** The names of those parts. An ended part of an earlier hold may have one of them. */
  readonly #newParts = new Set<string>();
  /** The marks of the warnings that were not delivered, by counter. Without its mark, a counter raises one again. */
  readonly #undelivered = new Map<string, number>();

  constructor(state: State, slots: SlotSet) {
    this.#state = state;
    this.#slots = slots;
    const { counters, holds, warnings } = state;
    state.noteOverdue();
    for (let id = 0; state.hasOverdue && id < counters.idLimit; id++) {
      const database = counters.isPresent(id) ? counters.database(id) : systemDatabase;
      if (database < systemDatabase) removeExpiredKey(state, database, counters.key(id));
    }
    for (let id = 0; id < holds.idLimit; id++) {
      if (!holds.isOpen(id)) continue;
      const database = holds.database(id);
      for (const [at, { key }] of this.#entriesOfHold(id).entries()) {
        const listed = this.#holds.get(placeOf(database, keySlot(key))) ?? [];
        this.#holds.set(placeOf(database, keySlot(key)), listed);
        listed.push(id);
        if (at > 0) this.#newParts.add(keyText(database, key));
      }
    }
    for (const { database, key, end } of warnings.after(warnings.deliveredUpTo)) {
      const name = keyText(database, key);
      this.#undelivered.set(name, (this.#undelivered.get(name) ?? 0) | (end === "below" ? 1 : 2));
    }
  }

  #entriesOfHold(id: number): readonly SlotEntryOf<"hold">[] {
    const { holds } = this.#state;
    const { user, openedAtMs, expiresAtMs, content } = holds.found(id);
    const fingerprint = holds.fingerprintOf(id);
    return exportedHolds({ key: holds.name(id), user, fingerprint, openedAtMs, expiresAtMs, content: content() });
  }

  /** Yields the entries in memory, slot by slot. */
  *entries(): Generator<ExportedEntry, void> {
    const databases = this.#usedDatabases();
    for (const [first, last] of this.#slots.ranges)
      for (let slot = first; slot <= last; slot++)
        for (const database of databases)
          for (const entry of this.#entriesIn(database, slot)) yield { database, entry };
  }

  /** Visiting each slot of the other databases would slow down a small export. */
  #usedDatabases(): readonly number[] {
    const held = new Set([...this.#holds.keys()].map((place) => place % systemDatabase));
    const hasEntries = (database: number): boolean =>
      [
        database,
        ...[planDatabaseOf, periodDatabaseOf, ruleDatabaseOf, windowDatabaseOf].map((of) => of(database)),
      ].some((each) => this.#state.counters.slotLists(each) !== undefined);
    return [...Array(systemDatabase).keys()].filter((database) => held.has(database) || hasEntries(database));
  }

  /** What decides a counter's limits and windows comes before it, and each open hold right after its counters. */
  *#entriesIn(database: number, slot: number): Generator<SlotEntry, void> {
    const { counters } = this.#state;
    const idsIn = (of: number): readonly number[] =>
      (counters.slotLists(of)?.idsOf(slot) ?? []).filter((id) => counters.isPresent(id)).reverse();
    for (const id of idsIn(planDatabaseOf(database))) yield* this.#plan(database, id);
    for (const id of idsIn(periodDatabaseOf(database)))
      yield { type: "period", key: counters.key(id), stored: counters.collections.get(id)?.packed as Uint8Array };
    for (const id of idsIn(ruleDatabaseOf(database)))
      yield { type: "keyRule", key: counters.key(id), rule: unpackKeyRule(counters.value(id)) };
    const listed = new Set<string>();
    for (const id of this.#holds.get(placeOf(database, slot)) ?? []) {
      const hold = this.#entriesOfHold(id).find(({ key }) => keySlot(key) === slot) as SlotEntryOf<"hold">;
      for (const { key } of hold.content.amounts) {
        if (!listed.has(stringOfBytes(key))) yield* this.#key(database, key, true);
        listed.add(stringOfBytes(key));
      }
      yield hold;
    }
    const onlyWindows = idsIn(windowDatabaseOf(database)).filter((id) => counters.find(database, counters.key(id)) < 0);
    for (const id of [...idsIn(database), ...onlyWindows]) {
      const key = counters.key(id);
      if (listed.size === 0 || !listed.has(stringOfBytes(key))) yield* this.#key(database, key, false);
    }
  }

  /** A customer may have got a plan while the plans of its prefix were being deleted. */
  *#plan(database: number, id: number): Generator<SlotEntry, void> {
    const { counters } = this.#state;
    const key = counters.key(id);
    const plan = counters.rules
      .inherited(database, prefixOfCustomer(key))
      .book?.plans.get(counters.value(id) as number);
    if (plan !== undefined) yield { type: "plan", key, plan: plan.name };
  }

  *#key(database: number, key: Uint8Array, isHeld: boolean): Generator<SlotEntry, void> {
    const { counters } = this.#state;
    const id = counters.find(database, key);
    const type = id < 0 ? undefined : counters.collections.typeOf(id);
    const content = type === "string" ? counters.content(id) : undefined;
    const windows = counters.windows.of({ database, key }).map((each) => ({ ...each, mark: exportedMark(each.mark) }));
    const expiresAtMs = id < 0 || counters.expiresAt(id) < 0 ? null : counters.expiresAt(id);
    if (content !== undefined || windows.length > 0) {
      const value = content?.value ?? null;
      yield {
        type: "key",
        key,
        value,
        expiresAtMs: content === undefined ? null : expiresAtMs,
        mark: typeof value === "object" ? null : exportedMark(content?.heldMark ?? null),
        isHeld,
        warned: content === undefined ? 0 : this.#warned(id),
        drain: content?.drain ?? null,
        grants: listGrants(content?.grants ?? null),
        windows,
      };
    }
    if (type === "hash") yield* this.#fields(id, key, expiresAtMs);
    else if (type === "set" || type === "zset") yield* this.#members(database, key, type, expiresAtMs);
  }

  #warned(id: number): number {
    const { counters } = this.#state;
    const marks = counters.warned(id);
    return marks && marks & ~(this.#undelivered.get(keyText(counters.database(id), counters.key(id))) ?? 0);
  }

  *#fields(hash: number, key: Uint8Array, expiresAtMs: number | null): Generator<SlotEntry, void> {
    const { counters } = this.#state;
    const { fields } = counters;
    const ids = fieldsOf(this.#state, hash).toSorted(
      (left, right) =>
        fields.ordinalOf(left) - fields.ordinalOf(right) || compareBytes(counters.key(left), counters.key(right)),
    );
    for (const id of ids) {
      const field = fieldOf(counters.key(id));
      yield { type: "field", key, field, value: counters.value(id), expiresAtMs, warned: this.#warned(id) };
    }
  }

  *#members(database: number, key: Uint8Array, of: "set" | "zset", expiresAtMs: number | null): Generator<SlotEntry> {
    for (let from = 0, size = 1; from < size; from += membersAtOnce) {
      this.#state.budget.begin(Number.MAX_SAFE_INTEGER);
      const set = new SortedSet(this.#state, { database, key }, of);
      const members: { member: Uint8Array; score: number }[] = [];
      size = set.size;
      set.each(from, Math.min(size, from + membersAtOnce), (member, score) => members.push({ member, score }));
      yield { type: "members", key, of, members, expiresAtMs };
    }
  }

  /** For a state without files. */
  eachRetainedInMemory(visit: (cursor: EntryCursor) => void): void {
    this.#state.retained.eachInMemory(visit);
  }

  /** Converts the newest version of a retained entry. Undefined if it has ended, or belongs to another shard or entry. */
  retained(cursor: EntryCursor): ExportedEntry | undefined {
    const { retained, holds } = this.#state;
    const { prefix, slot, bytes, keyStart, keyEnd, valueStart, end } = cursor;
    if (!this.#slots.has(slot) || endOf(cursor) <= retained.nowMs) return undefined;
    const name = bytes.slice(keyStart + nameOffset, keyEnd);
    const payload = new ByteReader(bytes.slice(valueStart, end));
    const untilMs = payload.varint() + retained.meta.postponedMs;
    payload.varint();
    if (prefix === idempotencyPrefix) {
      const fingerprint = { low: payload.u32() | 0, high: payload.u32() | 0 };
      const outcome = readOutcome(payload);
      const description = payload.remaining > 0 ? readOutcome(payload) : undefined;
      return { database: 0, entry: { type: "reply", slot, id: name, untilMs, fingerprint, outcome, description } };
    }
    const database = (name[0] as number) - 1;
    const key = name.subarray(1);
    if (database >= systemDatabase || holds.find(database, key) >= 0 || this.#newParts.has(keyText(database, key)))
      return undefined;
    const found = holds.closed.decode(database, key, { endMs: untilMs, payload });
    return found && { database, entry: endedEntry(key, found, untilMs) };
  }
}

const placeOf = (database: number, slot: number): number => slot * systemDatabase + database;

function endedEntry(key: Uint8Array, found: FoundHold, untilMs: number): SlotEntry {
  const { state, user, openedAtMs, expiresAtMs: endedAtMs, receipt: stored } = found;
  if (stored !== undefined) {
    const name = partsOfReceiptName(key);
    if (name === undefined) return { type: "endedPass", key, user, untilMs, pass: stored };
    const receipt = receiptCodec.read(new ByteReader(stored));
    return { type: "receipt", ...name, user, untilMs, receipt: { ...receipt, mark: exportedMark(receipt.mark) } };
  }
  const head = { type: "endedHold", key, user, openedAtMs, endedAtMs } as const;
  if (state !== holdExpired) return { ...head, how: state === holdSettled ? "settled" : "released", content: null };
  const content = exportedContent(found.content());
  // The parts of such a hold were stored when it expired, for the case of a split.
  const primary = isInOneSlot(key, content) ? undefined : spreadHold(key, content, `${openedAtMs}`)[0];
  return { ...head, how: "expired", content: primary?.content ?? content };
}
