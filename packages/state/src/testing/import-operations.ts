/** Turns a complete export into the operations that load it into an empty shard, without a file and a server. */
import { slot, tagOfSlot } from "@quipu/routing";
import { textOutcome } from "@quipu/tables/common/outcome";
import { type SlotEntry, slotOfEntry } from "../dump/entries.ts";
import type { ClusterExport } from "../export/cluster-export.ts";
import type { ExportedEntry } from "../export/shard-export.ts";
import type { Operation } from "../operations/operations.ts";

export function importOperations(
  { rules, scripts, shared }: Pick<ClusterExport, "rules" | "scripts" | "shared">,
  entries: readonly ExportedEntry[],
  { exportedAtMs, rulesVersion = 1 }: { readonly exportedAtMs: number; readonly rulesVersion?: number },
): readonly Operation[] {
  const groups: { readonly database: number; readonly entries: [SlotEntry, ...SlotEntry[]] }[] = [];
  for (const { database, entry } of entries) {
    const group = groups.at(-1);
    const [first] = group?.entries ?? [];
    const isApart = first === undefined || first.type === "members" || entry.type === "members";
    if (isApart || group?.database !== database || slotOfEntry(first) !== slotOfEntry(entry))
      groups.push({ database, entries: [entry] });
    else group.entries.push(entry);
  }
  return [
    { type: "adoptRules", database: null, list: { version: rulesVersion, rules } },
    { type: "settleWindows", database: null, version: rulesVersion },
    ...scripts.map(({ hash, source }): Operation => ({ type: "loadScript", database: null, script: { hash, source } })),
    { type: "importShared", database: null, entries: shared },
    ...groups.map((group): Operation => {
      const key = textOutcome(`{${tagOfSlot(slot(slotOfEntry(group.entries[0])))}}`).value;
      return { type: "importSlot", ...group, key, exportedAtMs, partsStayMs: 0 };
    }),
  ];
}
