/** Reads a backup as the entries of a complete export (docs/design/export.md). */
import { generationMax, memberOf } from "@quipu/consensus";
import { ClusterExport, type CounterMachine, type EntryCursor, type ExportedEntry } from "@quipu/state";
import type { StoredBackup } from "../format/backup.ts";
import type { SlotClaim } from "../replay/map-of-copies.ts";
import type { ReplayOptions } from "../replay/replay.ts";
import { mapOfReplayed, type RestoredMachine, restoreMachines } from "./restored-machine.ts";

export interface ExportSink {
  /** Gets the first shard, which has the system database. */
  readonly system?: (machine: CounterMachine) => void;
  /** Gets what the shards share, before any entry. */
  readonly begin: (cluster: Pick<ClusterExport, "rules" | "scripts" | "shared">) => Promise<void>;
  readonly write: (entries: readonly ExportedEntry[]) => Promise<void>;
}

const entriesAtOnce = 1_000;

/** Has one shard in memory at a time. Rejects as a restore does. */
export async function exportBackup(backup: StoredBackup, sink: ExportSink, options: ReplayOptions = {}): Promise<void> {
  const { workspace } = options;
  // The records of a writer that the log has used would be taken for duplicates.
  const initialMember = memberOf(1, generationMax);
  const restored = (): AsyncIterable<RestoredMachine> =>
    restoreMachines({ ...options, backup, initialMember, ageMs: 0, skip: 0, isComplete: true });
  const cluster = new ClusterExport();
  const claims: SlotClaim[] = [];
  for await (const { shard, machine, claim } of restored()) {
    if (shard === 0) sink.system?.(machine);
    cluster.note(machine);
    claims.push(claim);
    await workspace?.drop(machine);
  }
  const map = mapOfReplayed(backup, claims);
  await sink.begin(cluster);
  const gathered: ExportedEntry[] = [];
  const flush = (): Promise<void> => sink.write(gathered.splice(0));
  for await (const { shard, machine } of restored()) {
    if (map.shards.includes(shard)) {
      const content = cluster.open(machine, map.slotsOf(shard));
      for (const entry of content.entries()) if (gathered.push(entry) >= entriesAtOnce) await flush();
      const visit = (cursor: EntryCursor): void => {
        const entry = content.retained(cursor);
        if (entry !== undefined) gathered.push(entry);
      };
      if (workspace === undefined) content.eachRetainedInMemory(visit);
      else await workspace.readRetained(machine, visit, flush);
    }
    await workspace?.drop(machine);
  }
  await sink.write([...gathered, ...cluster.pendingReplies()]);
}
