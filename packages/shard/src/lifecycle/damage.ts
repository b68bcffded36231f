/** Reports damaged files of retained entries, and refuses the requests that need them (docs/design/storage.md#damage). */
import { dateMsMax, QuipuError } from "@quipu/core";
import type { Command, CounterMachine } from "@quipu/state";
import { damagedFilesOf } from "@quipu/store";
import type { HandlerRequest, OnceAddRequest } from "../requests/caller.ts";
import type { ShardOptions } from "./shard-options.ts";

/** Says where the damage is, until when it matters, and what to do. Returns undefined if none is known. */
export function damageText(machine: CounterMachine, isOnlyCopy: boolean): string | undefined {
  const files = damagedFilesOf(machine);
  if (files.length === 0) return undefined;
  const leftMs = Math.max(...files.map(({ counts }) => counts.lastEndMs)) - machine.retained.nowMs;
  // oxlint-disable-next-line no-restricted-globals -- It formats a time, and reads no clock.
  const until = new Date(Math.min(dateMsMax, machine.logTimeMs + leftMs)).toISOString();
  return [
    `${files[0]?.damage?.message}${files.length > 1 ? ` (one of ${files.length} damaged files)` : ""}`,
    `It stores idempotency keys and ended holds until ${until}, and will be deleted then`,
    "Until then, requests that need a damaged block are rejected, and backups and new replicas cannot copy the shard from this node",
    isOnlyCopy
      ? "This is the only copy: if you have a copy of the data directory with that file, stop the server and put the file back"
      : "It will be repaired as soon as a replica with the lost entries responds: start the nodes that are down",
    "If you cannot wait, restore a backup (quipu restore)",
  ].join(". ");
}

/** Says what happens to a replica that cannot run on its damaged state, and what to do. */
export function unusable(shard: number, damage: string): QuipuError {
  const next = "The state will be fetched again or repaired from the other replicas: start the nodes that are down";
  const last = "If all replicas have lost the same data, restore a backup (quipu restore)";
  return new QuipuError("STORE_CORRUPT", `shard ${shard}: ${damage}. ${next}. ${last}`);
}

/** After so many failed repairs, the other replicas have written a checkpoint, and would have helped if they could. */
const repairsMax = 4;

/** Resolves to true if no replica has repaired a state, and a datastore has an intact one that can replace it. */
export async function mayGiveUp({ link, checkpointLink }: ShardOptions, failedRepairs: number): Promise<boolean> {
  const first = link.peers().length === 0 ? 1 : repairsMax;
  // The check reads a whole checkpoint, so its intervals double.
  if (failedRepairs < first || !Number.isInteger(Math.log2(failedRepairs))) return false;
  return (await checkpointLink?.hasIntactState?.()) === true;
}

/**
 * Resolves to a definite error if the request needs a damaged block. In the log, it would stop the replica. Returns
 * undefined if it needs no block.
 */
export function refusalOfDamaged(
  machine: CounterMachine,
  request: HandlerRequest,
): Promise<QuipuError | undefined> | undefined {
  if (request.type !== "write" && request.type !== "onceAdd") return undefined;
  const lookups = machine.lookUp(request.type === "write" ? request.command : commandOf(request));
  const text = "a file is damaged, so this node cannot tell whether the request is a retry (see quipu status)";
  return lookups?.started()?.then(() => (lookups.error === undefined ? undefined : new QuipuError("OVERLOADED", text)));
}

function commandOf({
  id,
  retentionMs,
  bornAtMs,
  add: { database, bytes, start, end, delta },
}: OnceAddRequest): Command {
  const command = { type: "add", database, key: bytes.subarray(start, end), delta } as const;
  return { type: "once", id: id.bytes.subarray(id.start, id.end), retentionMs, bornAtMs, command };
}
