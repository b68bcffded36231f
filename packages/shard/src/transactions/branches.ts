/** Divides a flat transaction into branches: one for each shard that has keys of it. */
import { type BranchWork, type Condition, isRead, mayBeInEscrow, type Operation, type Watch } from "@quipu/state";
import { keySlot, type ShardMap } from "@quipu/routing";
import { slotsOf } from "./command-shares.ts";
import type { FlatTransaction } from "./flat-transaction.ts";

/** A shard's share of a transaction. */
export interface Branch {
  /** The slot by which the branch's shard is found, also after a split: the lowest slot among the branch's keys. */
  readonly slot: number;
  /** The slots of all its keys, with `slot` first. After a split, they may be on several shards. */
  readonly slots: readonly number[];
  readonly work: BranchWork;
  /** For each of its conditions, an index before those of all operations: negative, and in the order of the command. */
  readonly conditionIndexes: readonly number[];
  /** True if the branch changes nothing, whatever is decided. */
  readonly isReadOnly: boolean;
}

interface OpenBranch {
  slot: number;
  readonly slots: Set<number>;
  isReadOnly: boolean;
  readonly conditionIndexes: number[];
  readonly work: Pick<BranchWork, "atomicity"> & {
    readonly watches: Watch[];
    readonly conditions: Condition[];
    readonly operations: Operation[];
    readonly indexes: number[];
  };
}

/** Returns the branch with its holds in escrow, if its work allows that. Its shard must be at feature level 3. */
export function inEscrow(branch: Branch): Branch {
  return mayBeInEscrow(branch.work) ? { ...branch, work: { isInEscrow: true, ...branch.work } } : branch;
}

/**
 * Returns the branches of a transaction. The first is that of the primary shard: the shard with the lowest slot among
 * the keys that the client has named, where the state machine also looks for an idempotency key. Watches and conditions
 * count only if there are no operations.
 */
export function branchesOf(flat: FlatTransaction, map: ShardMap): readonly Branch[] {
  const byShard = new Map<number, OpenBranch>();
  const branchAt = (slot: number): OpenBranch => {
    const shard = map.shardOf(slot);
    const known = byShard.get(shard);
    if (known !== undefined) {
      known.slots.add(slot);
      return known;
    }
    const work = { watches: [], conditions: [], atomicity: flat.atomicity, operations: [], indexes: [] };
    const branch = { slot, slots: new Set([slot]), isReadOnly: true, conditionIndexes: [], work };
    byShard.set(shard, branch);
    return branch;
  };
  flat.operations.forEach((operation, wholeIndex) => {
    // A script without keys runs on the primary shard.
    const named = slotsOf(operation);
    const slot = named[0] ?? flat.primarySlot;
    const others = named.slice(1);
    const branch = branchAt(slot);
    if (operation.type === "rename") for (const other of others) branchAt(other);
    // If a split has divided the hold since the coordinator read it, the branch is not sent.
    if (operation.type === "settle" || operation.type === "release")
      for (const other of others) branch.slots.add(other);
    if (slot < branch.slot) branch.slot = slot;
    branch.work.operations.push(operation);
    branch.work.indexes.push(wholeIndex);
    if (!isRead(operation)) branch.isReadOnly = false;
  });
  for (const watch of flat.watches) branchAt(keySlot(watch.key)).work.watches.push(watch);
  for (const [index, condition] of flat.conditions.entries()) {
    const branch = branchAt(keySlot(condition.key));
    branch.work.conditions.push(condition);
    branch.conditionIndexes.push(index - flat.conditions.length);
  }
  // Other keys of a hold may have lower slots.
  const primary = flat.operations.length === 0 ? undefined : byShard.get(map.shardOf(flat.primarySlot));
  if (primary !== undefined) primary.slot = flat.primarySlot;
  const branches = [...byShard.values()].sort(
    (left, right) =>
      Number(right === primary) - Number(left === primary) ||
      Number(right.work.operations.length > 0) - Number(left.work.operations.length > 0) ||
      left.slot - right.slot,
  );
  return branches.map(({ slot, slots, isReadOnly, conditionIndexes, work }) => ({
    slot,
    slots: slots.size === 1 ? [slot] : [slot, ...[...slots].filter((other) => other !== slot)],
    isReadOnly,
    conditionIndexes,
    work,
  }));
}
