/**
 * Divides each table of the state between the two halves of a shard. An entry that belongs to a slot moves with it; one
 * that belongs to no slot is copied.
 */
import { ByteWriter } from "@quipu/core";
import { keySlot, type SlotSet } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { compareBytes, makeStoreKey, storeKeyHeadBytes } from "@quipu/tables/common/store-key";
import { type HoldContent, idOfPart, spreadHold } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";
import type { StateTable } from "@quipu/tables/storage/state-table";
import { type BranchSlot, writeBranchSlot } from "@quipu/tables/transactions/branch";
import { cutReply } from "../apply/apply-session.ts";

/** Decides which entries move to the new shard in a split. */
export class SplitRange {
  readonly #leaving: SlotSet;

  constructor(leaving: SlotSet) {
    this.#leaving = leaving;
  }

  /** True if a key moves. Keys of the system database stay in the first shard, whatever their slots are. */
  hasKey(database: number, slot: number): boolean {
    return database !== systemDatabase && this.#leaving.has(slot);
  }

  hasSlot(slot: number): boolean {
    return this.#leaving.has(slot);
  }
}

export type Put = (key: Uint8Array, value: Uint8Array) => void;

export interface TableSplitter {
  readonly table: StateTable;
  /** Gives the new shard its part of a present entry. Returns false if it gets nothing. */
  copy(id: number, put: Put): boolean;
  /** Removes the part of a present entry that has moved. Returns false if the entry is unchanged. */
  cut(id: number): boolean;
}

/** Returns the splitters of all tables but that of the counters, which is copied ahead. */
export function splittersOf(state: State, range: SplitRange): readonly TableSplitter[] {
  const { counters, locks, writers, waitQueue, failpoint } = state;
  return [
    holdSplitter(state, range),
    branchSplitter(state, range),
    decisionSplitter(state, range),
    sessionSplitter(state, range),
    bySlot(
      locks,
      (id) => range.hasSlot(keySlot(locks.entries.item(id).name.key)),
      (id) => locks.drop(id),
    ),
    warningSplitter(state, range),
    copied(state.fencingTokens),
    // The places of removals do not depend on slots.
    copied(counters.removals),
    copied(counters.rules),
    copied(state.merge),
    failpoint === "split-forgets-scripts" ? remaining(state.scripts) : copied(state.scripts),
    // The log of the new shard has no records yet, and the wait queue is empty.
    remaining(writers),
    remaining(waitQueue),
  ];
}

function bySlot(table: StateTable, leaves: (id: number) => boolean, remove: (id: number) => void): TableSplitter {
  const { entries } = table;
  return {
    table,
    copy(id, put) {
      if (!leaves(id)) return false;
      put(entries.storeKey(id), entries.storeValue(id));
      return true;
    },
    cut(id) {
      if (!leaves(id)) return false;
      remove(id);
      return true;
    },
  };
}

/** Each slot of a branch has an entry of its own. The lowest one in each half has the participants. */
function branchSplitter({ branches, waitQueue, failpoint }: State, range: SplitRange): TableSplitter {
  const { entries } = branches;
  const leaves = ({ slot }: BranchSlot): boolean => failpoint !== "split-keeps-reservations" && range.hasSlot(slot);
  const firsts = new Set([...branches.all()].map(({ slots }) => slots.find(leaves)));
  const writer = new ByteWriter(256);
  return {
    table: branches,
    copy(id, put) {
      const part = entries.item(id);
      if (!leaves(part)) return false;
      writer.reset();
      writeBranchSlot(writer, part, firsts.has(part));
      put(entries.storeKey(id), writer.copy());
      return true;
    },
    cut(id) {
      if (!leaves(entries.item(id))) return false;
      for (const intent of branches.cut(id)) waitQueue.changed(intent);
      return true;
    },
  };
}

function copied(table: StateTable): TableSplitter {
  const { entries } = table;
  return {
    table,
    copy(id, put) {
      put(entries.storeKey(id), entries.storeValue(id));
      return true;
    },
    cut: () => false,
  };
}

function remaining(table: StateTable): TableSplitter {
  return { table, copy: () => false, cut: () => false };
}

/**
 * A commitment moves with its primary slot. Both halves must know that a transaction was aborted or is complete,
 * because a late step may reach either.
 */
function decisionSplitter({ decisions }: State, range: SplitRange): TableSplitter {
  const { entries, commitments } = decisions;
  const leaves = (id: number): boolean => range.hasSlot(entries.item(id).transaction.primarySlot);
  return {
    table: decisions,
    copy(id, put) {
      if (commitments.get(id) !== undefined && !leaves(id)) return false;
      put(entries.storeKey(id), entries.storeValue(id));
      return true;
    },
    cut(id) {
      if (commitments.get(id) === undefined || !leaves(id)) return false;
      decisions.cut(id);
      return true;
    },
  };
}

/**
 * Both halves get the position up to which warnings were delivered. This is safe, because the positions of the new
 * shard are higher.
 */
function warningSplitter({ warnings }: State, range: SplitRange): TableSplitter {
  const { entries } = warnings;
  return {
    table: warnings,
    copy(id, put) {
      const slot = warnings.slotOf(id);
      if (slot !== undefined && !range.hasSlot(slot)) return false;
      put(entries.storeKey(id), entries.storeValue(id));
      return true;
    },
    cut(id) {
      const slot = warnings.slotOf(id);
      if (slot === undefined || !range.hasSlot(slot)) return false;
      warnings.drop(id);
      return true;
    },
  };
}

/** Both halves know every session, and have the outcomes of their own slots. */
function sessionSplitter({ sessions }: State, range: SplitRange): TableSplitter {
  // Outcomes of operations without keys stay.
  const leaving = (reply: Uint8Array): Uint8Array | undefined =>
    cutReply(reply, (slot) => slot !== undefined && range.hasSlot(slot));
  const staying = (reply: Uint8Array): Uint8Array | undefined =>
    cutReply(reply, (slot) => slot === undefined || !range.hasSlot(slot));
  return {
    table: sessions,
    copy(id, put) {
      put(sessions.storeKey(id), sessions.storeValueWith(id, leaving));
      return true;
    },
    cut(id) {
      sessions.cutReplies(id, staying);
      return true;
    },
  };
}

/** A hold is in the slot of its id. If its counters are in both halves, it gets parts. */
function holdSplitter({ holds }: State, range: SplitRange): TableSplitter {
  const leaves = (id: number): boolean => range.hasSlot(keySlot(holds.name(id)));
  return {
    table: holds,
    copy(id, put) {
      const content = contentToCut(holds, range, id);
      if (content === undefined) {
        if (!leaves(id) || isReplacedPart(holds, range, id)) return false;
        put(holds.storeKey(id), holds.storeValue(id));
        return true;
      }
      for (const { name, content: own } of spreadHold(holds.name(id), content)) {
        if (range.hasSlot(keySlot(name))) put(storeKeyOf(holds, id, name), holds.storeValueWith(id, own));
      }
      return true;
    },
    cut(id) {
      const content = contentToCut(holds, range, id);
      if (content === undefined && !leaves(id)) return false;
      const [database, name] = [holds.database(id), holds.name(id)];
      const entries = content === undefined ? [] : spreadHold(name, content);
      const staying = entries
        .filter((entry) => !range.hasSlot(keySlot(entry.name)))
        .map((entry) => ({ name: entry.name, image: holds.storeValueWith(id, entry.content) }));
      holds.drop(database, name);
      for (const entry of entries) holds.drop(database, entry.name);
      for (const entry of staying) holds.putImage(database, entry.name, entry.image);
      return true;
    },
  };
}

/**
 * Returns the content of a hold with counters in both halves. Undefined if it is all in one half, or already has parts.
 */
export function contentToCut(holds: State["holds"], range: SplitRange, id: number): HoldContent | undefined {
  const content = holds.content(id);
  if (content.spread !== null) return undefined;
  const leaves = range.hasSlot(keySlot(holds.name(id)));
  return content.amounts.some(({ key }) => range.hasSlot(keySlot(key)) !== leaves) ? content : undefined;
}

/**
 * True if the entry is an old part that the split replaces. A part ends a little after its primary, and is remembered
 * longer, so its id may belong to a new hold. If the split gives that hold a part of the same name, the old part is
 * dropped.
 */
export function isReplacedPart(holds: State["holds"], range: SplitRange, id: number): boolean {
  const name = holds.name(id);
  const holdName = idOfPart(name);
  if (holdName === undefined) return false;
  const hold = holds.find(holds.database(id), holdName);
  const content = hold < 0 ? undefined : contentToCut(holds, range, hold);
  return content !== undefined && spreadHold(holdName, content).some((entry) => compareBytes(entry.name, name) === 0);
}

function storeKeyOf(holds: State["holds"], id: number, name: Uint8Array): Uint8Array {
  const key = makeStoreKey(holds.prefix, keySlot(name), holds.database(id), name.length);
  key.set(name, storeKeyHeadBytes);
  return key;
}
