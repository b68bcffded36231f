/**
 * A naive model of the state machine, for tests. It is written from the documentation and without the state machine's
 * code, so the two are independent readings of the same rules.
 */
export { claimChecker } from "./claim-checker.ts";
export { isRefusal, Model } from "./model.ts";
export { counterName } from "./model-state.ts";
export { agrees, type Expected, replyText, type Value, valueReply } from "./replies.ts";
export { bytesOf, commandText, hashOf, textOf } from "./text.ts";
export { libraryFunctionNames, scriptOf } from "./scripts.ts";
export { modelScripts } from "./model-scripts.ts";
export {
  heldUnderNames,
  membersText,
  nextHoldEndMs,
  storedEntries,
  type StoredEntry,
  type StoredKey,
} from "./stored-entries.ts";
export { holdsSharingCounter, intentLines } from "./intent-table.ts";
export { sha1 } from "../scripts/sha1.ts";
export { storeKeyPrefixes } from "./store-keys.ts";
export { importOperations } from "./import-operations.ts";
