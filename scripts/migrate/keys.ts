/** Converts the keys of one old shard, with their rules and open holds, in the order that an import needs. */
import { type Int64, int64Max, int64Min, invalidConfiguration } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { type ExportedEntry, type SlotEntry, type SlotEntryOf, systemDatabase } from "@quipu/state";
import { keyText } from "@quipu/tables/common/keys";
import { compareBytes } from "@quipu/tables/common/store-key";
import type { Grant } from "@quipu/tables/counters/grant-list";
import { holdOpen } from "@quipu/tables/holds/hold";
import { isEmptyRule } from "@quipu/tables/rules/key-rule";
import { markOf, openHoldEntries } from "./holds.ts";
import type { Migration } from "./migration.ts";
import { idsOf, type OldGrant, type OldShard, type OldState } from "./old-types.ts";

/** 5c64e61b has the key rules of database `n` in this database plus `n`. */
export const firstRuleDatabase = 80;

/** What one database has in one slot. */
interface Place {
  readonly keyRules: Uint8Array[];
  readonly holds: SlotEntryOf<"hold">[];
  readonly keys: number[];
}

export function ownsSlot({ claim, machine }: OldShard, slot: number): boolean {
  return (claim?.slots ?? machine.slots)?.has(slot) ?? true;
}

export function isLive({ build: { code } }: Pick<Migration, "build">, state: OldState, id: number): boolean {
  if (code.isOverdue !== undefined) return !code.isOverdue(state, id);
  const { expiresAtMs } = state.counters.content(id);
  return expiresAtMs < 0 || expiresAtMs > state.logTimeMs;
}

export class ShardKeys {
  readonly #migration: Migration;
  readonly #state: OldState;
  /** By slot and database. */
  readonly #places = new Map<number, Place>();
  /** The ids of the fields of each hash. */
  readonly #fields = new Map<number, number[]>();
  /** The marks of the warnings that were not delivered, by counter. Without its mark, a counter raises one again. */
  readonly #undelivered = new Map<string, number>();

  constructor(migration: Migration, shard: OldShard) {
    const { state } = shard.machine;
    const { counters, holds, warnings } = state;
    this.#migration = migration;
    this.#state = state;
    const placeOf = (database: number, key: Uint8Array): Place | undefined =>
      ownsSlot(shard, keySlot(key)) ? this.#placeOf(database, key) : undefined;
    for (const id of idsOf(counters)) {
      const database = counters.database(id);
      const key = counters.key(id);
      const hash = counters.fields?.ownerOf(id) ?? -1;
      if (database >= firstRuleDatabase) placeOf(database - firstRuleDatabase, key)?.keyRules.push(key);
      else if (database < systemDatabase && isLive(migration, state, id)) placeOf(database, key)?.keys.push(id);
      else if (hash >= 0 && counters.fields?.isLeft(id) === false) {
        const fields = this.#fields.get(hash) ?? [];
        this.#fields.set(hash, fields);
        fields.push(id);
      }
    }
    for (const id of holds === undefined ? [] : idsOf(holds)) {
      if (holds?.state(id) !== holdOpen || !ownsSlot(shard, keySlot(holds.name(id)))) continue;
      for (const entry of openHoldEntries(state, holds, id))
        this.#placeOf(holds.database(id), entry.key).holds.push(entry);
    }
    for (const { database, key, end } of warnings?.after(warnings.deliveredUpTo) ?? []) {
      const name = keyText(database, key);
      this.#undelivered.set(name, (this.#undelivered.get(name) ?? 0) | (end === "below" ? 1 : 2));
    }
  }

  #placeOf(database: number, key: Uint8Array): Place {
    const number = keySlot(key) * systemDatabase + database;
    const place = this.#places.get(number) ?? { keyRules: [], holds: [], keys: [] };
    this.#places.set(number, place);
    return place;
  }

  *entries(): Generator<ExportedEntry, void> {
    for (const [number, place] of [...this.#places].sort(([left], [right]) => left - right)) {
      const database = number % systemDatabase;
      for (const entry of this.#entriesIn(database, place)) yield { database, entry };
    }
  }

  /** Key rules come before their counters, and each open hold right after its counters. */
  *#entriesIn(database: number, { keyRules, holds, keys }: Place): Generator<SlotEntry, void> {
    const { counters } = this.#state;
    for (const key of keyRules) {
      // Its FROM is converted in billing-days.ts.
      const { minimum, maximum, warnBelow, warnAbove } = counters.keyRules?.get(database, key) ?? {};
      const rule = { minimum, maximum, warnBelow, warnAbove };
      if (!isEmptyRule(rule)) yield { type: "keyRule", key, rule };
    }
    for (const id of keys) yield* this.#bounds(id);
    const left = new Set(keys);
    for (const hold of holds) {
      for (const { key } of hold.content.amounts) {
        const id = counters.find(database, key);
        if (left.delete(id)) yield* this.#key(id, true);
      }
      yield hold;
    }
    for (const id of left) yield* this.#key(id, false);
  }

  /** Before 5c64e61b, bounds belonged to the counter. The ends of the 64 bits stood for no bound. */
  *#bounds(id: number): Generator<SlotEntry, void> {
    const { minimum = null, maximum = null } = this.#state.counters.content(id);
    if (minimum === null && maximum === null) return;
    const bound = (own: Int64 | null, none: Int64): Int64 | null | undefined =>
      own === none ? null : (own ?? undefined);
    const rule = { minimum: bound(minimum, int64Min), maximum: bound(maximum, int64Max) };
    this.#migration.notes.count("bounds");
    yield { type: "keyRule", key: this.#state.counters.key(id), rule };
  }

  *#key(id: number, isHeld: boolean): Generator<SlotEntry, void> {
    const { code } = this.#migration.build;
    const { counters } = this.#state;
    const content = counters.content(id);
    const endMs = code.expiresAt?.(this.#state, id) ?? content.expiresAtMs;
    const stored = { key: counters.key(id), expiresAtMs: endMs < 0 ? null : endMs };
    const type = content.collection?.type ?? (counters.fields?.isHash?.(id) === true ? "hash" : "string");
    if (type === "hash") return yield* this.#hash(id, stored);
    if (type !== "string") return yield { type: "members", ...stored, of: type, members: this.#members(id, type) };
    const { value } = content;
    const grants = content.grants ? code.listGrants(content.grants).map(grantOf) : [];
    const mark = typeof value === "object" ? null : markOf(content);
    yield { type: "key", ...stored, value, mark, isHeld, warned: this.#warned(id), drain: null, grants, windows: [] };
  }

  /** 26efaf5e listed fields by name, and has no ordinals. */
  *#hash(hash: number, stored: Pick<SlotEntryOf<"field">, "key" | "expiresAtMs">): Generator<SlotEntry, void> {
    const { counters } = this.#state;
    const fields = (this.#fields.get(hash) ?? []).map((id) => {
      return { id, field: this.#migration.build.code.fieldOf(counters.key(id)), ...counters.content(id) };
    });
    fields.sort((left, right) => (left.ordinal ?? 0) - (right.ordinal ?? 0) || compareBytes(left.field, right.field));
    for (const { id, field, value, minimum = null, maximum = null } of fields) {
      if (minimum !== null || maximum !== null)
        throw invalidConfiguration(
          `a field of the hash ${Buffer.from(stored.key).toString()} has its own bounds, which only a rule can give it today`,
        );
      yield { type: "field", ...stored, field, value, warned: this.#warned(id) };
    }
  }

  #members(id: number, type: "set" | "zset"): SlotEntryOf<"members">["members"] {
    const { counters, budget } = this.#state;
    budget?.begin(Number.MAX_SAFE_INTEGER);
    const name = { database: counters.database(id), key: counters.key(id) };
    const set = new this.#migration.build.code.SortedSet(this.#state, name, type);
    const members: { member: Uint8Array; score: number }[] = [];
    set.each(0, set.size, (member, score) => members.push({ member, score }));
    return members;
  }

  #warned(id: number): number {
    const { counters } = this.#state;
    const { warned = 0 } = counters.content(id);
    return warned && warned & ~(this.#undelivered.get(keyText(counters.database(id), counters.key(id))) ?? 0);
  }
}

/** The old build does not know how much of an ended grant was spent. It counts as expired, so no chargeback asks for it. */
function grantOf({ id, amount, left, endsAtMs, hasEnded }: OldGrant): Grant {
  const totals = { amount, left, expired: hasEnded ? amount - left : 0, revoked: 0, revocation: "none" } as const;
  const times = { startsAtMs: 0, expiresAtMs: endsAtMs, closedAt: hasEnded ? endsAtMs : 0 };
  return { id, user: new Uint8Array(0), ...totals, ...times, ahead: 0 };
}
