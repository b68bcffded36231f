/** Verifies a backup by restoring it on trial (docs/design/backup.md#verifying). */
import { generationMax, memberOf } from "@quipu/consensus";
import type { StoredBackup } from "../format/backup.ts";
import type { SlotClaim } from "../replay/map-of-copies.ts";
import type { ReplayOptions } from "../replay/replay.ts";
import { mapOfReplayed, restoreMachines } from "./restored-machine.ts";

/** Restores one shard after another, and drops it. Resolves to the counts at the end, and rejects as a restore does. */
export async function verifyBackup(
  backup: StoredBackup,
  options: ReplayOptions = {},
): Promise<{ readonly keys: number; readonly shards: number }> {
  const claims: (SlotClaim & { readonly keys: number })[] = [];
  // The records of a writer that the log has used would be taken for duplicates.
  const initialMember = memberOf(1, generationMax);
  for await (const { machine, claim } of restoreMachines({ ...options, backup, initialMember, ageMs: 0, skip: 0 })) {
    claims.push({ ...claim, keys: machine.databases.reduce((sum, { keys }) => sum + keys, 0) });
    await options.workspace?.drop(machine);
  }
  const { shards } = mapOfReplayed(backup, claims);
  const live = claims.filter(({ shard }) => shards.includes(shard));
  return { keys: live.reduce((sum, { keys }) => sum + keys, 0), shards: shards.length };
}
