/**
 * The pages of one set or sorted set, while one operation uses them. A single page is packed into the entry of the key.
 * Several are stored as its fields, like those of a hash, so no other part of the state knows about pages.
 *
 * Changes stay here until `commit`. So an operation that runs out of steps or room has changed nothing.
 */
import { invariant } from "@quipu/core";
import { inFields, type SetType } from "@quipu/tables/common/counter-entry";
import { fieldName, fieldNameBytes } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { findForRead } from "../access/overdue.ts";
import { putCollection, putField, renewKey } from "../access/put-content.ts";
import { numberAt, putNumber, temporary, without } from "./page.ts";
import { emptyPage, pageNumberBytes, type Pages } from "./rank-tree.ts";

/** The page with the last page number in use, and with the {@link KeyPages.cursor}. */
const header = 0;
/** The roots of the two trees of a {@link SortedSet}. Only the first can be packed. */
export const orderRoot = 1;
export const indexRoot = 2;

/** Steps to find a stored page, and to replace or delete it, besides those for its bytes. */
const findSteps = 10;
const storeSteps = 16;

interface StoredPage {
  /** Its entry, or -1 if it is new. */
  readonly id: number;
  /** Null if it is freed. */
  bytes: Uint8Array | null;
  isChanged: boolean;
}

export class KeyPages implements Pages {
  readonly pageBytes: number;
  /** The entry of the key, or -1 if it does not exist. */
  readonly id: number;
  readonly #state: State;
  readonly #name: KeyName;
  /** The only page, as long as there are no `#pages`. */
  #packed: Uint8Array;
  #pages: Map<number, StoredPage> | undefined;
  #isCleared = false;
  /** Reused for the name of each page. */
  #pageName: KeyName | undefined;

  /** The key must be missing, a set or a sorted set. */
  constructor(state: State, name: KeyName) {
    this.#state = state;
    this.#name = name;
    this.pageBytes = state.limits.setPageBytes;
    this.id = findForRead(state, name.database, name.key);
    this.#packed = this.id < 0 ? emptyPage : (state.counters.collections.get(this.id)?.packed as Uint8Array);
    if (this.#packed.length === 0) this.#pages = new Map();
  }

  get isPacked(): boolean {
    return this.#pages === undefined;
  }

  /** A number that is stored with the pages, unless they are packed. */
  get cursor(): number {
    return numberAt(this.read(header), pageNumberBytes, pageNumberBytes);
  }

  set cursor(value: number) {
    putNumber(this.edit(header), pageNumberBytes, pageNumberBytes, value);
  }

  /** Begins again with one empty page, for fewer members. The old pages are freed like those of a deleted key. */
  clear(): void {
    this.#isCleared = true;
    this.#pages = undefined;
    this.#packed = emptyPage;
  }

  read(number: number): Uint8Array {
    const bytes = this.isPacked ? this.#packed : (this.#page(number).bytes as Uint8Array);
    this.#state.budget.spend(1 + (bytes.length >> 8));
    return bytes;
  }

  edit(number: number): Uint8Array {
    const page = this.#page(number);
    if (!page.isChanged) this.write(number, without(page.bytes as Uint8Array, 0, 0));
    return page.bytes as Uint8Array;
  }

  write(number: number, bytes: Uint8Array | null): void {
    this.#state.budget.spend(2 + ((bytes?.length ?? 0) >> 9));
    if (this.isPacked) return void (this.#packed = bytes as Uint8Array);
    const page = this.#page(number);
    page.bytes = bytes;
    page.isChanged = true;
  }

  add(bytes: Uint8Array): number {
    const created = (page: Uint8Array): StoredPage => ({ id: -1, bytes: page, isChanged: true });
    this.#pages ??= new Map([
      [header, created(temporary(2 * pageNumberBytes))],
      [orderRoot, created(this.#packed)],
      [indexRoot, created(emptyPage)],
    ]);
    const head = this.edit(header);
    const number = Math.max(indexRoot, numberAt(head, 0, pageNumberBytes)) + 1;
    putNumber(head, 0, pageNumberBytes, number);
    this.#pages.set(number, created(bytes));
    return number;
  }

  #page(number: number): StoredPage {
    let page = this.#pages?.get(number);
    if (page !== undefined) return page;
    const { counters, budget } = this.#state;
    const { database, key } = this.#nameOf(number);
    budget.spend(findSteps + (key.length >> 5));
    const id = counters.find(database, key);
    invariant(id >= 0, "a page of a set is missing");
    page = { id, bytes: counters.value(id) as Uint8Array, isChanged: false };
    this.#pages?.set(number, page);
    return page;
  }

  #nameOf(number: number): KeyName {
    const name = (this.#pageName ??= fieldName(this.#name.database, this.#name.key, new Uint8Array(pageNumberBytes)));
    putNumber(name.key, name.key.length - pageNumberBytes, pageNumberBytes, number);
    return name;
  }

  /** Stores the changes, or returns an error and stores none. Throws OutOfSteps before it changes anything. */
  commit(type: SetType): OutcomeValue | undefined {
    const state = this.#state;
    const { database, key } = this.#name;
    if (this.#pages !== undefined) return this.#commitPages(type, this.#pages);
    state.budget.spend(storeSteps + (this.#packed.length >> 7));
    const refusal = state.refusalOfLength(key) ?? state.refusalOfStoring(this.id, database, key.length, this.#packed);
    if (refusal !== null && !this.#isCleared) return failure(refusal);
    putCollection(
      state,
      this.#name,
      { type, packed: this.#packed },
      this.#isCleared ? renewKey(state, this.id, "form") : this.id,
    );
    return undefined;
  }

  #commitPages(type: SetType, pages: ReadonlyMap<number, StoredPage>): OutcomeValue | undefined {
    const state = this.#state;
    const { counters, lsn, index } = state;
    const nameBytes = fieldNameBytes + this.#name.key.length + pageNumberBytes;
    if (nameBytes > state.limits.keyBytesMax) return failure("KEY_TOO_LARGE");
    let [keys, grown] = this.id < 0 ? [1, nameBytes] : [0, -counters.textBytes(this.id)];
    for (const { id, bytes, isChanged } of pages.values()) {
      if (!isChanged) continue;
      const before = id < 0 ? 0 : nameBytes + counters.textBytes(id);
      const after = bytes === null ? 0 : nameBytes + bytes.length;
      state.budget.spend(storeSteps + (nameBytes >> 4) + (before >> 7) + (after >> 5));
      keys += Number(bytes !== null) - Number(id >= 0);
      grown += after - before;
    }
    const hasRoom = this.#isCleared || (state.hasRoomForKeys(Math.max(0, keys)) && state.hasRoomFor(grown));
    if (!hasRoom) return failure("OVERLOADED");
    if (this.id < 0 || this.#isCleared || !counters.fields.hasFields(this.id))
      putCollection(state, this.#name, { type, packed: inFields }, this.id < 0 ? -1 : renewKey(state, this.id, "form"));
    for (const [number, { id, bytes, isChanged }] of pages) {
      if (!isChanged) continue;
      if (id >= 0 && bytes !== null) counters.write(id, bytes.slice(), lsn, index);
      else if (id >= 0) counters.remove(id, lsn, index);
      else if (bytes !== null) putField(state, this.#nameOf(number), bytes.slice());
    }
    return undefined;
  }
}
