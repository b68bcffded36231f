/**
 * Decides if a command matters for one slot. A shard can have any set of slots (docs/design/sharding.md#splits), so a
 * machine with only this slot computes the same values, unless a command ties keys of the slot to keys of other slots.
 */
import { keySlot } from "@quipu/routing";
import { systemDatabase } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { eachKey, isRead, type Operation } from "../operations/operations.ts";
import type { Command } from "../record/command.ts";
import { isStep } from "../record/opcodes.ts";

/** The relation of a command to a slot. "tied" means that its effect on the slot may depend on keys in other slots. */
export type Relation = "none" | "concerns" | "tied";

export function relationTo(slot: number, command: Command): Relation {
  switch (command.type) {
    case "once":
      return relationTo(slot, command.command);
    case "session":
      return strongest(command.operations.map((operation) => relationOfAll(slot, [operation], [])));
    case "transaction":
      return relationOfAll(slot, command.operations, [...command.watches, ...command.conditions]);
    case "split":
      return "concerns";
    default:
      if (!isStep(command)) return relationOfAll(slot, [command], []);
      // Later steps name no keys, so the machine needs all of them.
      if (!("work" in command)) return "concerns";
      const { operations, watches, conditions } = command.work;
      const relation = relationOfAll(slot, operations, [...watches, ...conditions]);
      return relation === "none" ? "concerns" : relation;
  }
}

function strongest(relations: readonly Relation[]): Relation {
  if (relations.includes("tied")) return "tied";
  return relations.includes("concerns") ? "concerns" : "none";
}

/** Returns the relation of operations that are applied together or not at all. */
function relationOfAll(slot: number, operations: readonly Operation[], names: readonly KeyName[]): Relation {
  let [isHere, isElsewhere] = [false, false];
  const take = (database: number, key: Uint8Array): void => {
    if (database === systemDatabase || keySlot(key) === slot) isHere = true;
    else isElsewhere = true;
  };
  for (const { database, key } of names) take(database, key);
  for (const operation of operations) {
    // Operations on a whole database do the same for each slot.
    if (!eachKey(operation, take) && !isRead(operation)) isHere = true;
  }
  if (isHere && isElsewhere) return "tied";
  return isHere ? "concerns" : "none";
}
