/**
 * A sorted set or a set, while one operation uses it (docs/design/state-machine.md#collections).
 *
 * The *order* is a tree of score and member. A large sorted set also has an *index*, a tree of member and score. A set
 * is a sorted set whose scores follow from its members, so it needs no index.
 */
import { int64Parse } from "@quipu/core";
import type { SetType } from "@quipu/tables/common/counter-entry";
import { computeDigest } from "@quipu/tables/common/hash";
import type { KeyName } from "@quipu/tables/common/keys";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { indexRoot, KeyPages, orderRoot } from "./key-pages.ts";
import { bodyAt, compareAt, firstEntry, nextAt, putNumber, temporary } from "./page.ts";
import { RankTree } from "./rank-tree.ts";

const scoreBytes = 8;
const lengthBytes = 2;
const noMember = new Uint8Array(0);

/** The items of the index that are checked for each added member, and for each command, while some are stale. */
const sweptItems = 2;

/** The largest set that is built anew, with this size for each member besides its bytes: a fifth of a request's steps. */
const rebuiltPagesMax = 64;
const rebuiltMemberBytes = 32;

const scoreBits = new Uint8Array(scoreBytes);
const scoreView = new DataView(scoreBits.buffer);

/** Writes a score so that bytes compare like numbers: a negative one inverted, any other with its highest bit set. */
function putScore(target: Uint8Array, at: number, score: number): void {
  // The sum turns -0 into 0.
  scoreView.setFloat64(0, score + 0);
  const mask = score < 0 ? 0xff : 0;
  for (let index = 0; index < scoreBytes; index++) target[at + index] = (scoreBits[index] as number) ^ mask;
  if (mask === 0) target[at] = (target[at] as number) | 0x80;
}

function scoreAt(bytes: Uint8Array, at: number): number {
  const mask = (bytes[at] as number) < 0x80 ? 0xff : 0;
  for (let index = 0; index < scoreBytes; index++) scoreBits[index] = (bytes[at + index] as number) ^ mask;
  return mask === 0 ? -scoreView.getFloat64(0) : scoreView.getFloat64(0);
}

function orderItem(score: number, member: Uint8Array, zeros: number = 0): Uint8Array {
  const item = temporary(scoreBytes + member.length + zeros);
  putScore(item, 0, score);
  item.set(member, scoreBytes);
  return item;
}

/** Without a score, returns the beginning of the member's item. Its length keeps other members from matching. */
function indexItem(member: Uint8Array, score?: number): Uint8Array {
  const item = temporary(lengthBytes + member.length + (score === undefined ? 0 : scoreBytes));
  putNumber(item, 0, lengthBytes, member.length);
  item.set(member, lengthBytes);
  if (score !== undefined) putScore(item, lengthBytes + member.length, score);
  return item;
}

/** The scores of a set are positive integers below this one, so that they can serve as cursors. */
export const setScoreEnd: number = 2 ** 53;

/** Returns the score of a member of a set. Integers below 2^52 are in numerical order, as in small sets of Redis. */
export function scoreInSet(member: Uint8Array): number {
  const integer = int64Parse(member);
  if (typeof integer === "number" && Math.abs(integer) < setScoreEnd / 2) return setScoreEnd / 2 + integer;
  const { low, high } = computeDigest(member);
  return 1 + (high >>> 12) * 2 ** 32 + (low >>> 0);
}

/** Each method may throw OutOfSteps. Nothing changes in the state before `commit`. */
export class SortedSet {
  size: number;
  readonly #state: State;
  readonly #type: SetType;
  readonly #pages: KeyPages;
  readonly #order: RankTree;
  /** It may have stale items of removed members, at most one for each. */
  readonly #index: RankTree;
  /** The number of stale items, once it is known. */
  #knownStale: number | undefined;
  #isChanged = false;

  /** The key must be missing, or have this type. */
  constructor(state: State, name: KeyName, type: SetType) {
    this.#state = state;
    this.#type = type;
    this.#pages = new KeyPages(state, name);
    this.#order = new RankTree(this.#pages, orderRoot);
    this.#index = new RankTree(this.#pages, indexRoot);
    this.size = this.#order.size;
  }

  /** The entry of the key, or -1 if it does not exist. */
  get id(): number {
    return this.#pages.id;
  }

  get #hasIndex(): boolean {
    return this.#type === "zset" && !this.#pages.isPacked;
  }

  get #stale(): number {
    return this.#hasIndex ? (this.#knownStale ??= this.#index.size - this.size) : 0;
  }

  scoreOf(member: Uint8Array): number | undefined {
    this.#state.budget.spend(2 + (member.length >> 4));
    if (member.length > this.#state.limits.memberBytesMax) return undefined;
    if (this.#pages.isPacked) return this.#scoreInPacked(member);
    const score = this.#hasIndex ? this.#scoreInIndex(member) : scoreInSet(member);
    const isCertain = score === undefined || (this.#hasIndex && this.#stale === 0);
    return isCertain || this.#has(score, member) ? score : undefined;
  }

  #scoreInPacked(member: Uint8Array): number | undefined {
    const page = this.#pages.read(orderRoot);
    const last = member[member.length - 1];
    for (let at = firstEntry, end = 0; at < page.length; at = end) {
      end = nextAt(page, at);
      const start = bodyAt(page, at) + scoreBytes;
      // Members often begin alike.
      if (end - start !== member.length || (last !== undefined && page[end - 1] !== last)) continue;
      this.#state.budget.spend(member.length >> 5);
      if (compareAt(page, start, end, member) === 0) return scoreAt(page, start - scoreBytes);
    }
    return undefined;
  }

  #scoreInIndex(member: Uint8Array): number | undefined {
    const wanted = indexItem(member);
    const found = this.#index.ceiling(wanted);
    const isSame = found !== undefined && compareAt(found, 0, found.length - scoreBytes, wanted) === 0;
    return isSame ? scoreAt(found, wanted.length) : undefined;
  }

  #has(score: number, member: Uint8Array): boolean {
    const wanted = orderItem(score, member);
    const found = this.#order.ceiling(wanted);
    return found !== undefined && compareAt(found, 0, found.length, wanted) === 0;
  }

  /** Returns the number of members before this one, and with `isIncluded` also counts it if it is there. */
  rankOf(score: number, member: Uint8Array, isIncluded: boolean = false): number {
    return this.#order.rankOf(orderItem(score, member, Number(isIncluded)));
  }

  /** Returns the number of members with a lower score, or with `isIncluded` with at most this one. */
  rankOfScore(score: number, isIncluded: boolean): number {
    if (score === (isIncluded ? Infinity : -Infinity)) return isIncluded ? this.size : 0;
    const item = orderItem(score, noMember);
    for (let at = scoreBytes - 1, carries = isIncluded; carries; at--) {
      carries = item[at] === 0xff;
      item[at] = (item[at] as number) + 1;
    }
    return this.#order.rankOf(item);
  }

  /** Visits the members with the ranks `[from, to)`. Their bytes never change. */
  each(from: number, to: number, visit: (member: Uint8Array, score: number) => void): void {
    if (from >= to) return;
    this.#order.each(from, to, (page, start, end) =>
      visit(page.subarray(start + scoreBytes, end), scoreAt(page, start)),
    );
  }

  /** Adds a member that the set does not have. */
  add(score: number, member: Uint8Array): void {
    if (this.#stale > 0 && this.#scoreInIndex(member) !== undefined) this.#removeStale(member);
    const hadIndex = this.#hasIndex;
    this.#order.insert(orderItem(score, member));
    this.size++;
    this.#isChanged = true;
    if (hadIndex) this.#index.insert(indexItem(member, score));
    else if (this.#hasIndex) this.each(0, this.size, (each, own) => this.#index.insert(indexItem(each, own)));
    this.#sweep();
  }

  /** Removes a member that has this score. */
  remove(score: number, member: Uint8Array): void {
    const rank = this.rankOf(score, member);
    this.#removeFromOrder(rank, rank + 1);
    if (this.#hasIndex) this.#removeStale(member);
  }

  /**
   * Removes the members with the ranks `[from, to)`, as the last change before `commit`. Many members leave their items
   * in the index, where they are on as many pages: a limiter must be able to drop a whole burst with one command.
   */
  removeRange(from: number, to: number): void {
    if (from >= to) return;
    if (to - from === this.size) return void ([this.size, this.#isChanged] = [0, true]);
    const members: Uint8Array[] = [];
    // About as many as a page has.
    const isFew = to - from <= this.#pages.pageBytes >> 5;
    if (this.#hasIndex && !isFew && this.#rebuildWithout(from, to)) return;
    if (this.#hasIndex && isFew) this.each(from, to, (member) => members.push(member));
    this.#removeFromOrder(from, to);
    for (const member of members) this.#removeStale(member);
  }

  /** Builds the set anew if little of it remains, which frees the whole index. Returns false if it has not. */
  #rebuildWithout(from: number, to: number): boolean {
    // A byte takes up to two steps. Half of them must remain for the rest of the request.
    const bytesMax = Math.min(rebuiltPagesMax * this.#pages.pageBytes, this.#state.budget.left >> 2);
    const count = this.size - (to - from);
    let bytes = count * rebuiltMemberBytes;
    if (bytes > bytesMax || count > this.#stale + to - from) return false;
    const kept: (readonly [number, Uint8Array])[] = [];
    const keep = (member: Uint8Array, score: number): void => {
      kept.push([score, member]);
      bytes += member.length;
    };
    this.each(0, from, keep);
    this.each(to, this.size, keep);
    if (bytes > bytesMax) return false;
    this.#pages.clear();
    this.size = this.#knownStale = 0;
    for (const [score, member] of kept) this.add(score, member);
    return true;
  }

  #removeFromOrder(from: number, to: number): void {
    if (this.#hasIndex) this.#knownStale = this.#stale + to - from;
    this.#order.remove(from, to);
    this.size -= to - from;
    this.#isChanged = true;
  }

  #removeStale(member: Uint8Array): void {
    this.#knownStale = this.#stale - 1;
    const rank = this.#index.rankOf(indexItem(member));
    this.#index.remove(rank, rank + 1);
  }

  /** Checks the next items of the index, and removes those that are stale. */
  #sweep(): void {
    if (this.#stale === 0) return;
    let rank = this.#pages.cursor;
    if (rank >= this.size + this.#stale) rank = 0;
    const items: Uint8Array[] = [];
    this.#index.each(rank, rank + sweptItems, (page, start, end) => items.push(page.subarray(start, end)));
    for (const item of items) {
      const member = item.subarray(lengthBytes, -scoreBytes);
      if (this.#has(scoreAt(item, item.length - scoreBytes), member)) rank++;
      else this.#removeStale(member);
    }
    this.#pages.cursor = rank;
  }

  /** Stores the changes, and deletes the key with its last member. Returns an error if there is no room for them. */
  commit(): OutcomeValue | undefined {
    const { counters, lsn, index } = this.#state;
    if (!this.#isChanged) return undefined;
    if (this.size === 0) {
      counters.remove(this.id, lsn, index);
      return undefined;
    }
    this.#sweep();
    return this.#pages.commit(this.#type);
  }
}
