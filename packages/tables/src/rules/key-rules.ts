/**
 * Finds the rules for single keys (docs/design/state-machine.md#key-rules). Each is an entry of the counter table, with
 * the same key in a hidden database. Everything in this class is derived from those entries, and may differ between
 * replicas.
 */
import type { Int64 } from "@quipu/core";
import { systemDatabase } from "../common/codec-fields.ts";
import { clientDatabaseOf, ruleDatabaseOf } from "../common/field-name.ts";
import type { ByteTable } from "../storage/byte-table.ts";
import { Int32Column } from "../storage/columns.ts";
import { fieldFlags, hasKeyRule, keyRuleFlags, lacksKeyRule } from "../storage/counter-fields.ts";
import { type KeyRule, unpackKeyRule, warns, withKeyRule } from "./key-rule.ts";
import { type EffectiveRule, noRule } from "./rule-set.ts";

/** The methods of the counter table that this module uses. */
interface Entries {
  isPresent(id: number): boolean;
  value(id: number): Int64 | Uint8Array;
}

const scratch = new Uint8Array(256);

export class KeyRules {
  /** False if no rule of a key has warnings. `onFirstWarning` is called when that changes. */
  mayWarn = false;
  onFirstWarning: (() => void) | undefined = undefined;
  readonly #entries: Entries;
  readonly #table: ByteTable;
  /** A bit for each database in which a key has had a rule. */
  #databases = 0;
  /** By the id of a counter with the flag `hasKeyRule`: the id of its rule. */
  readonly #ruleIds = new Int32Column();
  // The last result, because a command asks for the same rule several times.
  #lastStored: Int64 | Uint8Array | undefined = undefined;
  #lastInherited = noRule;
  #last = noRule;

  constructor(entries: Entries, table: ByteTable) {
    this.#entries = entries;
    this.#table = table;
  }

  /** False if no key of the database has a rule of its own. */
  has(database: number): boolean {
    return database < systemDatabase && (this.#databases & (1 << database)) !== 0;
  }

  /** Returns the id of the entry with the rule of a key, or -1. */
  idOf(database: number, bytes: Uint8Array, start: number = 0, end: number = bytes.length): number {
    const id = this.has(database) ? this.#table.find(ruleDatabaseOf(database), bytes, start, end) : -1;
    return id >= 0 && this.#entries.isPresent(id) ? id : -1;
  }

  /** Returns the rule of a key, which is empty if it has none. */
  get(database: number, key: Uint8Array): KeyRule {
    const id = this.idOf(database, key);
    return id < 0 ? {} : unpackKeyRule(this.#entries.value(id));
  }

  /** Returns what holds for the key `bytes[start, end)`, whose prefixes say `inherited`. */
  find(inherited: EffectiveRule, database: number, bytes: Uint8Array, start: number, end: number): EffectiveRule {
    const id = this.idOf(database, bytes, start, end);
    // The caller may be about to create the key, and the table can insert only the one that it looked up last.
    this.#table.find(database, bytes, start, end);
    return id < 0 ? inherited : this.#merged(inherited, id);
  }

  /** Like {@link KeyRules.find}, for entry `id` of the counters. Only the first call looks the key up. */
  of(inherited: EffectiveRule, id: number): EffectiveRule {
    const known = this.#table.entries.word(id, fieldFlags) & keyRuleFlags;
    if (known === lacksKeyRule) return inherited;
    const ruleId = known === hasKeyRule ? this.#ruleIds.get(id) : this.#link(id);
    // A flush or a split hides a rule without visiting it.
    return ruleId >= 0 && this.#entries.isPresent(ruleId) ? this.#merged(inherited, ruleId) : inherited;
  }

  #link(id: number): number {
    const { entries } = this.#table;
    const ruleId = this.idOf(this.#table.space(id), this.#keyOf(id), 0, this.#table.keyLength(id));
    entries.setWord(id, fieldFlags, entries.word(id, fieldFlags) | (ruleId < 0 ? lacksKeyRule : hasKeyRule));
    if (ruleId < 0) return ruleId;
    this.#ruleIds.ensure(id);
    this.#ruleIds.set(id, ruleId);
    return ruleId;
  }

  #merged(inherited: EffectiveRule, ruleId: number): EffectiveRule {
    const stored = this.#entries.value(ruleId);
    if (stored !== this.#lastStored || inherited !== this.#lastInherited) {
      this.#lastStored = stored;
      this.#lastInherited = inherited;
      this.#last = withKeyRule(inherited, unpackKeyRule(stored));
    }
    return this.#last;
  }

  /** Returns a buffer that begins with the key, and is valid until the next call. */
  #keyOf(id: number): Uint8Array {
    if (this.#table.keyLength(id) > scratch.length) return this.#table.key(id);
    this.#table.copyKey(id, scratch, 0);
    return scratch;
  }

  // Changes, which come from the store

  /** Records that a hidden database has got rules. */
  noteDatabase(ruleDatabase: number): void {
    this.#databases |= 1 << clientDatabaseOf(ruleDatabase);
  }

  /** Records that the entry of a rule was created or removed. */
  noteEntry(ruleId: number): void {
    const table = this.#table;
    this.noteDatabase(table.space(ruleId));
    const id = table.find(clientDatabaseOf(table.space(ruleId)), this.#keyOf(ruleId), 0, table.keyLength(ruleId));
    if (id >= 0) this.forgetCounter(id);
  }

  /** Records the value of a rule that is not packed into a number. */
  noteBytes(stored: Uint8Array): void {
    if (this.mayWarn || !warns(unpackKeyRule(stored))) return;
    this.mayWarn = true;
    this.onFirstWarning?.();
  }

  forgetCounter(id: number): void {
    const { entries } = this.#table;
    entries.setWord(id, fieldFlags, entries.word(id, fieldFlags) & ~keyRuleFlags);
  }
}
