/** Models WRONG_TYPE: some commands are for hashes, and the others for counters and strings. */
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
  ...["deliverWarnings", "deleteKeyRule"],
  ...["enterWindows", "runScript", "readScript", "publish"],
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

/** True for SET NX without GET, and MSETNX, which an existing key of any type refuses. */
function onlyLooks(operation: Operation): boolean {
  if (operation.type === "setMany") return operation.ifNoneExists;
  return operation.type === "set" && operation.condition === "ifAbsent" && !operation.returnPrevious;
}

export function hasWrongType(state: ModelState, operation: Operation): boolean {
  const { database, type } = operation;
  if (database === null) return false;
  const isOfFields = database >= 32;
  if (!isOfFields && (onAnything.includes(type) || onlyLooks(operation))) return false;
  return keysOf(operation).some((bytes) => {
    const name = isOfFields ? hashOf(database, textOf(bytes)) : { database, key: textOf(bytes) };
    const found = state.get(name.database, name.key);
    // A hold reserves the name for a counter.
    if (found === undefined) return isOfFields && !reads.includes(type) && openHoldsOn(state, name).length > 0;
    return (found.isHash === true) !== (isOfFields || onHashes.includes(type));
  });
}
