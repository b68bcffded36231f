/**
 * Tells from `INFO` whether a Redis is the one that an import has read before, and whether it may have lost data since
 * (docs/design/interfaces.md#import). The fields are those of https://redis.io/docs/latest/commands/info/.
 */

/** The identity and statistics of one primary at one moment. */
export interface ServerMark {
  readonly name: string;
  /** The `run_id`, which changes with each start. */
  readonly runId: string;
  /** The id of the server's replication stream, and the stream's length. */
  readonly replicationId: string;
  readonly offset: number;
  /** The stream that the server followed before it became a primary, and the first offset that it did not get. */
  readonly formerId: string;
  readonly formerEnd: number;
  /** The numbers of evicted keys and of flushes since the server's start. */
  readonly evictions: number;
  readonly flushes: number;
  readonly canEvict: boolean;
}

/** Returns a field of an `INFO` reply, or an empty string if it is missing. */
export function infoField(info: string, name: string): string {
  return new RegExp(`^${name}:(.*)$`, "m").exec(info)?.[1] ?? "";
}

/** Builds a mark from `info`, the reply to `INFO all`. */
export function markOf(name: string, info: string): ServerMark {
  const field = (each: string): string => infoField(info, each);
  const calls = (command: string): number => Number(/calls=(\d+)/.exec(field(`cmdstat_${command}`))?.[1] ?? 0);
  return {
    name,
    // Some Redis-compatible servers have no `run_id`.
    runId: field("run_id") || name,
    replicationId: field("master_replid"),
    offset: Number(field("master_repl_offset")),
    formerId: field("master_replid2").replace(/^0+$/, ""),
    formerEnd: Number(field("second_repl_offset")),
    evictions: Number(field("evicted_keys")),
    flushes: calls("flushall") + calls("flushdb") + calls("swapdb"),
    canEvict: field("maxmemory") !== "0" && field("maxmemory_policy") !== "noeviction",
  };
}

/** True if one of the servers is one of the earlier ones, or was its replica. */
export function isSameSource(earlier: readonly ServerMark[], now: readonly ServerMark[]): boolean {
  return earlier.some((old) => now.some((mark) => mark.runId === old.runId || wasReplicaOf(mark, old)));
}

function wasReplicaOf({ formerId }: ServerMark, old: ServerMark): boolean {
  return formerId !== "" && formerId === old.replicationId;
}

/**
 * Returns the reason why the servers may have lost keys or writes since the earlier marks, or undefined if they have
 * lost nothing.
 */
export function lossSince(earlier: readonly ServerMark[], now: readonly ServerMark[]): string | undefined {
  if (earlier.length === 0) return undefined;
  for (const old of earlier) {
    const same = now.find(({ runId }) => runId === old.runId);
    // A primary that has been a replica meanwhile has got the data of another server.
    if (same !== undefined && (same.formerId === "" || same.formerId === old.formerId)) continue;
    const successor = now.find((mark) => wasReplicaOf(mark, old));
    if (successor === undefined) return `${old.name} was restarted or replaced`;
    if (successor.formerEnd <= old.offset)
      return `${successor.name} has taken over without the last writes of ${old.name}`;
    if (successor.canEvict) return `${old.name} may have evicted keys before ${successor.name} took over`;
  }
  for (const { name, runId, evictions, flushes } of now) {
    const old = earlier.find((mark) => mark.runId === runId) ?? { evictions: 0, flushes: 0 };
    if (evictions < old.evictions || flushes < old.flushes) return `the statistics of ${name} were reset`;
    if (evictions > old.evictions) return `${name} has evicted keys`;
    if (flushes > old.flushes) return `${name} was flushed`;
  }
  return undefined;
}
