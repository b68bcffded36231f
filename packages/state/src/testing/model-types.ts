/** Models WRONG_TYPE: most commands are for keys of one type. */
import type { Operation } from "../operations/operations.ts";
import { openHoldsOn } from "./model-held.ts";
import type { ModelState } from "./model-state.ts";
import { hashOf, keysOf, textOf } from "./text.ts";

/** Operations that accept keys of any type, or whose keys are names of holds and locks. */
const onAnything: readonly string[] = [
  ...["delete", "exists", "expire", "persist", "timeToLive", "typeOf", "versionOf", "ruleOf", "getMany", "measure"],
  ...[
    "hold",
    "settle",
    "release",
    "extend",
    "followPrimary",
    "book",
    "holdHead",
    "holdInfo",
    "lock",
    "unlock",
    "renewLock",
    "awaitLock",
  ],
  ...["deliverWarnings", "deleteKeyRule", "setMany", "rename", "putEntry"],
  ...["enterWindows", "runScript", "readScript", "publish"],
  ...["windows", "customer", "setPeriod", "renewZone", "newPeriod", "erase"],
  ...["admit", "report", "setPlan", "limits"],
];
const onHashes: readonly string[] = ["countFields", "fields", "scanFields"];
const reads: readonly string[] = [
  "get",
  "lengthOf",
  "getMany",
  "exists",
  "typeOf",
  "describe",
  "info",
  "available",
  "versionOf",
];

function typeOf(operation: Operation): string | undefined {
  const { type } = operation;
  if (type === "addToScore" || type === "removeRange") return "zset";
  if (type === "scanMembers") return "set";
  return "of" in operation ? operation.of : onHashes.includes(type) ? "hash" : undefined;
}

export function hasWrongType(state: ModelState, operation: Operation): boolean {
  const { database, type } = operation;
  if (database === null) return false;
  const isOfFields = database >= 32;
  if (!isOfFields && (onAnything.includes(type) || (type === "set" && !operation.returnPrevious))) return false;
  return keysOf(operation).some((bytes) => {
    const name = isOfFields ? hashOf(database, textOf(bytes)) : { database, key: textOf(bytes) };
    const found = state.get(name.database, name.key);
    // A hold reserves the name for a counter.
    if (found === undefined) return isOfFields && !reads.includes(type) && openHoldsOn(state, name).length > 0;
    return found.type !== (isOfFields ? "hash" : typeOf(operation));
  });
}
