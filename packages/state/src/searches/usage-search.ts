/**
 * Counts the resources that each user has in a shard (docs/design/security.md#user-isolation). Keys, holds and locks
 * have no owner, so they count for every user who may write their names. This means visiting each of them, which is
 * done in slices, outside the log.
 */
import { keySlot } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { clientKeyOf, firstFieldDatabase, isLeftoverDatabase } from "@quipu/tables/common/field-name";
import { resourceBits, type StateResource } from "@quipu/tables/common/owners";
import { beginsWith } from "@quipu/tables/common/store-key";
import { idOfPart } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";
import { usedUpShares } from "../users/shares.ts";

export interface CountedUser {
  readonly name: string;
  /** Prefixes of the keys that the user may change. If empty, its keys, holds and locks are not counted. */
  readonly prefixes: readonly Uint8Array[];
}

export interface Usage extends Readonly<Record<StateResource, number>> {
  /**
   * The `resourceBits` that the state machine refuses, because the user has its whole share. Never keys, bytes, holds
   * or locks.
   */
  readonly usedUpShares: number;
}

/** Entries in one slice: about a millisecond. */
const sliceEntries = 5_000;
/**
 * The number of extra entries that a slice visits for each entry added since the last slice, as in an incremental
 * garbage collector. So the search ends before the shard has grown by a seventh. With a fixed slice, a user that adds
 * entries faster would never be counted.
 */
const pace = 8;

/** A node of the prefix tree, with the usage of the names under its prefix. */
class PrefixNode {
  readonly children = new Map<number, PrefixNode>();
  /** True if some user has exactly this prefix. */
  isCounted = false;
  readonly used = { keys: 0, bytes: 0, holds: 0, locks: 0 };
}

class PrefixTree {
  readonly #root = new PrefixNode();

  get isEmpty(): boolean {
    return !this.#root.isCounted && this.#root.children.size === 0;
  }

  add(prefix: Uint8Array): PrefixNode {
    let node = this.#root;
    for (const byte of prefix) {
      const child = node.children.get(byte) ?? new PrefixNode();
      node.children.set(byte, child);
      node = child;
    }
    node.isCounted = true;
    return node;
  }

  /** Counts an entry under each prefix of `name[0, length)`. */
  count(name: Uint8Array, length: number, kind: "keys" | "holds" | "locks", count: number, bytes: number): void {
    let node: PrefixNode | undefined = this.#root;
    for (let at = 0; node !== undefined; at++) {
      if (node.isCounted) {
        node.used[kind] += count;
        node.used.bytes += bytes;
      }
      node = at < length ? node.children.get(name[at] as number) : undefined;
    }
  }
}

/** Drops the prefixes that begin with another one, so that no key counts twice. */
function outermost(prefixes: readonly Uint8Array[]): readonly Uint8Array[] {
  const kept: Uint8Array[] = [];
  for (const prefix of prefixes.toSorted((left, right) => left.length - right.length)) {
    if (!kept.some((shorter) => beginsWith(prefix, shorter))) kept.push(prefix);
  }
  return kept;
}

export class UsageSearch {
  /**
   * The usage of each user, in order, followed by that of the whole shard. Complete when {@link UsageSearch.scan} has
   * returned false.
   */
  usage: readonly Usage[] = [];
  readonly #tree = new PrefixTree();
  readonly #users: readonly { readonly name: string; readonly nodes: readonly PrefixNode[] }[];
  readonly #resources: number;
  /** {@link sizeOf} the shard at the last slice. */
  #size = Infinity;
  #scratch = new Uint8Array(256);
  #counter = 0;
  #hold = 0;
  #lock = 0;

  /**
   * `resources` is a set of `resourceBits`. Keys, bytes, holds and locks are only sure to be counted if they are in it.
   */
  constructor(users: readonly CountedUser[], resources: number) {
    this.#resources = resources;
    this.#users = users.map(({ name, prefixes }) => ({
      name,
      nodes: outermost(prefixes).map((prefix) => this.#tree.add(prefix)),
    }));
  }

  /** Checks the next slice. Returns false when it has seen everything. */
  scan(state: State): boolean {
    const size = sizeOf(state);
    const slice = sliceEntries + pace * Math.max(0, size - this.#size);
    this.#size = size;
    const isMore =
      (this.#needs("keys") && this.#scanKeys(state, slice)) ||
      (this.#needs("holds") && this.#scanHolds(state, slice)) ||
      (this.#needs("locks") && this.#scanLocks(state, slice));
    if (!isMore) this.usage = [...this.#users.map(({ name, nodes }) => usageOf(state, name, nodes)), totalOf(state)];
    return isMore;
  }

  #needs(table: "keys" | "holds" | "locks"): boolean {
    return !this.#tree.isEmpty && (this.#resources & (resourceBits[table] | resourceBits.bytes)) !== 0;
  }

  #scanKeys(state: State, slice: number): boolean {
    const { counters } = state;
    const { heldNames } = counters;
    const end = Math.min(this.#counter + slice, counters.idLimit);
    for (; this.#counter < end; this.#counter++) {
      const id = this.#counter;
      // Each hold on a missing key has reserved room for that key.
      const held = heldNames.keys === 0 || heldNames.hasLost(id) ? 0 : heldNames.amounts.holds(id);
      const isPresent = state.owns(id);
      if (!isPresent && (held === 0 || state.isImporting(keySlot(counters.key(id))))) continue;
      const [database, length] = [counters.database(id), counters.keyLength(id)];
      if (database === systemDatabase || isLeftoverDatabase(database)) continue;
      if (length > this.#scratch.length) this.#scratch = new Uint8Array(2 * length);
      counters.copyKey(id, this.#scratch);
      const key = database < firstFieldDatabase ? undefined : clientKeyOf(database, this.#scratch, 0, length);
      const count = held + (isPresent ? 1 : 0);
      const bytes = count * length + (isPresent ? counters.textBytes(id) : 0);
      this.#tree.count(key ?? this.#scratch, key?.length ?? length, "keys", count, bytes);
    }
    return this.#counter < counters.idLimit;
  }

  #scanHolds({ holds }: State, slice: number): boolean {
    const end = Math.min(this.#hold + slice, holds.idLimit);
    for (; this.#hold < end; this.#hold++) {
      const id = this.#hold;
      if (!holds.isPresent(id) || holds.isImported(id)) continue;
      const name = holds.name(id);
      const given = idOfPart(name) ?? name;
      this.#tree.count(given, given.length, "holds", 1, name.length + holds.contentBytes(id));
    }
    return this.#hold < holds.idLimit;
  }

  #scanLocks({ locks: { entries } }: State, slice: number): boolean {
    const end = Math.min(this.#lock + slice, entries.idLimit);
    for (; this.#lock < end; this.#lock++) {
      if (!entries.isPresent(this.#lock)) continue;
      const { name, holders, waiters } = entries.item(this.#lock);
      this.#tree.count(name.key, name.key.length, "locks", holders.length + waiters.length, name.key.length);
    }
    return this.#lock < entries.idLimit;
  }
}

/**
 * Returns the size of the shard in entries. Bytes count as the number of keys that would fill the same fraction of the
 * shard.
 */
function sizeOf({ takenKeys, takenBytes, holds, locks, limits }: State): number {
  return takenKeys + holds.size + locks.contenders + Math.floor((takenBytes / limits.storedBytesMax) * limits.keysMax);
}

function usageOf(state: State, name: string, nodes: readonly PrefixNode[]): Usage {
  const { sessions, idempotency, scripts } = state;
  const sum = (kind: keyof PrefixNode["used"]): number => nodes.reduce((total, { used }) => total + used[kind], 0);
  return {
    keys: sum("keys"),
    bytes: sum("bytes"),
    holds: sum("holds"),
    locks: sum("locks"),
    sessions: sessions.owned.countOf(name),
    idempotencyKeys: idempotency.sizeOf(name),
    replyBytes: idempotency.replyBytesOf(name) + sessions.owned.bytesOf(name),
    scripts: scripts.owned.countOf(name),
    usedUpShares: usedUpShares(state, name),
  };
}

function totalOf({ takenKeys, takenBytes, holds, locks, sessions, idempotency, scripts }: State): Usage {
  return {
    keys: takenKeys,
    bytes: takenBytes,
    holds: holds.ownSize,
    locks: locks.contenders,
    sessions: sessions.size,
    idempotencyKeys: idempotency.sizeOf(),
    replyBytes: idempotency.replyBytesOf() + sessions.replyBytes,
    scripts: scripts.size,
    usedUpShares: 0,
  };
}
