/** The operations with which `quipu import` loads a complete export. Only admins can send them. */
import { codec } from "@quipu/core";
import { allDatabases, keyFields, listOf } from "@quipu/tables/common/codec-fields";
import { version2Level } from "@quipu/tables/common/feature-level";
import { ok } from "@quipu/tables/common/outcome";
import { sharedEntryCodec, slotEntryCodec } from "../dump/entries.ts";
import { loadSharedEntry, loadSlotEntries } from "../dump/load-entries.ts";
import { define } from "./kind.ts";

/** The most entries of one operation: about 50 ms. */
export const importedEntriesMax = 8_000;

/**
 * Adds entries of the slot of `key`, all at one moment: array, the indexes of those that were left out | error
 * INVALID_ARGUMENT, OVERLOADED.
 */
const importSlot = define("importSlot", {
  ...keyFields,
  exportedAtMs: codec.varint,
  partsStayMs: codec.varint,
  entries: codec.list(slotEntryCodec, importedEntriesMax),
}).writes({
  opcode: 112,
  level: version2Level,
  on: "anything",
  stepsMax: Infinity,
  isFinal: true,
  growsOnly: () => true,
  keys({ key, entries }, take) {
    take(key);
    for (const entry of entries) {
      if (entry.type !== "reply") take(entry.key);
      if (entry.type === "hold") for (const amount of entry.content.amounts) take(amount.key);
    }
  },
  apply: loadSlotEntries,
});

/** Adds entries to every shard: ok. */
const importShared = define("importShared", { database: allDatabases, entries: listOf(sharedEntryCodec) }).writes({
  opcode: 113,
  level: version2Level,
  keys: null,
  apply(state, { entries }) {
    for (const entry of entries) loadSharedEntry(state, entry);
    return ok;
  },
});

export const importKinds = [importSlot, importShared];
