/**
 * Reads and checks all that a restore would read, as a stream. It applies records only if another version has written
 * them (docs/design/backup.md#verifying).
 */
import { type Command, CounterMachine, readableCommandsOf } from "@quipu/state";
import { verifyCheckpoint } from "@quipu/store";
import { logIn, recordsOf, stateName, type StoredBackup } from "../format/backup.ts";
import { understoodHeader } from "../replay/replay.ts";
import { checkHashes, damaged, errorOfState, firstChangesMissing } from "./restored-machine.ts";

/**
 * Resolves to the number of keys in the backup's states. Rejects with BACKUP_CORRUPT, LOG_CORRUPT, VERSION_TOO_OLD or
 * STATE_DIVERGED.
 */
export async function verifyBackup(backup: StoredBackup): Promise<number> {
  const { shards, cutMs } = backup.description;
  let keys = 0;
  for (const { shard, ...checkpoint } of shards) {
    const state = await verifyCheckpoint(checkpoint, (file) => backup.read(stateName(file))).catch((cause: unknown) => {
      throw errorOfState(shard, cause);
    });
    if (state.logTimeMs > cutMs) throw damaged(`shard ${shard} is at ${state.logTimeMs}, after the cut`);
    keys += state.keys;
  }
  // The loop also visits the shards that it adds.
  const starts = new Map(shards.map(({ shard, position }) => [shard, position]));
  let needsReplay = false;
  for (const [shard, after] of starts) {
    const { splits, isOfOtherVersion } = await readLog(backup, shard, after);
    needsReplay ||= isOfOtherVersion;
    for (const { child, base, stampMs, isRefuted } of splits) {
      if (starts.has(child)) continue;
      const begin = backup.beginsAfter?.(child);
      if (begin !== undefined && begin > base) throw firstChangesMissing(child, shard);
      if (begin !== undefined) starts.set(child, base);
      else if (!isRefuted) backup.requireArchived?.(child, stampMs);
    }
  }
  if (needsReplay) await checkHashes({ backup });
  return keys;
}

/** A command to split. Only the state machine knows whether it was accepted, but the epoch of later records shows it. */
interface SeenSplit extends Extract<Command, { readonly type: "split" }> {
  readonly stampMs: number;
  /** True if records follow, and all have an earlier epoch. */
  readonly isRefuted: boolean;
}

/**
 * Decodes the records above position `after`, and returns the last split within the cut for each epoch. Positions may
 * have holes, where a log has entries of its own; gaps show in the names of the archive's pieces.
 */
async function readLog(
  backup: StoredBackup,
  shard: number,
  after: number,
): Promise<{ readonly splits: readonly SeenSplit[]; readonly isOfOtherVersion: boolean }> {
  const ofThisVersion = new CounterMachine();
  const splits = new Map<number, Omit<SeenSplit, "isRefuted"> & { readonly position: number }>();
  let [end, epoch, isOfOtherVersion] = [after, 0, false];
  for await (const chunk of logIn(backup, shard)) {
    let previous = -1;
    for (const [position, record] of recordsOf(chunk)) {
      if (position <= previous) throw damaged(`in the log of shard ${shard}, position ${position} follows ${previous}`);
      previous = position;
      // Pieces of an archive may overlap.
      if (position <= end) continue;
      end = position;
      const header = understoodHeader(position, record, ofThisVersion);
      const { stampMs, commandCount } = header;
      epoch = Math.max(epoch, header.epoch);
      isOfOtherVersion ||= ofThisVersion.check.isOfOtherVersion(header);
      // A split is alone in its record.
      const [command] = commandCount === 1 && stampMs <= backup.description.cutMs ? readableCommandsOf(record) : [];
      if (command?.type === "split") splits.set(command.epoch, { ...command, stampMs, position });
    }
  }
  const seen = [...splits.values()].map((each) => ({ ...each, isRefuted: each.position < end && epoch < each.epoch }));
  return { splits: seen, isOfOtherVersion };
}
