/** Reads the history of a counter from the backups and archived logs in a directory or bucket. */
import { fromStoredMap } from "@quipu/cluster";
import { type Int64, QuipuError } from "@quipu/core";
import { keySlot, type ShardMerge } from "@quipu/routing";
import { CounterMachine, type KeyChange, KeyHistory, type KeyName, ofGap } from "@quipu/state";
import { filesFrom, readCheckpoint } from "@quipu/store";
import type { BackupLocation } from "../common/context.ts";
import { archivedShards, ArchiveFiles } from "../files/archive-files.ts";
import { BackupFiles, type Catalog, type ListedBackup } from "../files/backup-files.ts";
import { backupsOfCluster } from "../files/cluster-choice.ts";
import { type BackupShard, type Chunks, logIn, stateName, type StoredBackup } from "../format/backup.ts";
import { type ApplyRecord, Replay } from "../replay/replay.ts";

export interface HistoryLocation extends BackupLocation {
  /** The directory or bucket, as the operator wrote it. */
  readonly name: string;
  /** The id of the cluster. If undefined, it is the cluster that descends from all others by restores. */
  readonly cluster?: string | undefined;
}

/** Reads a history. Rejects with NOT_FOUND if there is neither a backup nor the beginning of a log to start from. */
export async function readHistory(location: HistoryLocation, query: HistoryQuery): Promise<FoundHistory> {
  const backups = new BackupFiles(location);
  const catalog = await backups.catalog();
  const archived = await archivedShards(location.blobs);
  const clusters = await lineOf(location, catalog, [...archived.keys()]);
  const listed = clusters.flatMap((cluster) => catalog.clusters.get(cluster) ?? []);
  if (listed.length === 0) for (const error of catalog.unreadable.values()) throw error;
  const source: HistorySource = {
    backups: listed.map(({ id, description }) => ({ atMs: description.cutMs, open: () => backups.open(id) })),
    beginning: await beginningOf(location, clusters, archived),
    logAfter: (cluster, shard, position) => new ArchiveFiles({ ...location, cluster }).logAfter(shard, position),
  };
  const found = await findHistory(source, query);
  if (found !== undefined) return found;
  throw new QuipuError(
    "NOT_FOUND",
    `${location.name} has no backup, so the values before the archived changes are unknown: create one with quipu backup create --to ${location.name}`,
  );
}

/**
 * Returns the ids of the chosen cluster's ancestors, oldest first, followed by its own. Rejects with
 * INVALID_CONFIGURATION if the cluster is ambiguous.
 */
async function lineOf(
  location: HistoryLocation,
  catalog: Catalog,
  archived: readonly string[],
): Promise<readonly string[]> {
  const line = (cluster: string): readonly string[] => [
    ...(catalog.clusters.get(cluster)?.[0]?.description.ancestors ?? []),
    cluster,
  ];
  if (location.cluster !== undefined) return line(location.cluster);
  const all = [...new Set([...catalog.clusters.keys(), ...archived])];
  const whole = all.map(line).find((clusters) => all.every((cluster) => clusters.includes(cluster)));
  if (whole !== undefined || all.length === 0) return whole ?? [];
  const [only] = await backupsOfCluster(location, catalog, { from: location.name });
  return line((only as ListedBackup).description.cluster);
}

/**
 * Returns the start of the log, if the cluster has no ancestors and one shard, and was archived from its first record.
 */
async function beginningOf(
  location: HistoryLocation,
  [cluster = "", ...later]: readonly string[],
  archived: ReadonlyMap<string, ReadonlySet<number>>,
): Promise<HistorySource["beginning"]> {
  const shards = archived.get(cluster);
  if (later.length > 0 || shards?.size !== 1 || !shards.has(0)) return undefined;
  return (await new ArchiveFiles({ ...location, cluster }).hasBeginning(0)) ? { cluster, shard: 0 } : undefined;
}

// Finds the changes of one key in backups and archived logs (docs/design/backup.md#history).

interface HistorySource {
  /** The complete backups, oldest first. */
  readonly backups: readonly { readonly atMs: number; open(): Promise<StoredBackup> }[];
  /** The cluster and shard whose archived log begins with the first record of the cluster and has the key. */
  readonly beginning: { readonly cluster: string; readonly shard: number } | undefined;
  /** Reads the archived records above a position, up to the first gap. */
  logAfter(cluster: string, shard: number, position: number): Chunks;
}

interface HistoryQuery extends KeyName {
  readonly sinceMs: number;
  readonly untilMs: number;
  /** The maximum number of changes to return. The latest ones are kept. */
  readonly limit: number;
  /** Downsamples the history: the changes in each interval of this length are merged into the last one. */
  readonly stepMs?: number | undefined;
}

export interface FoundHistory {
  /** The start of the log time that the history covers. Nothing is known before `fromMs` or after `untilMs`. */
  readonly fromMs: number;
  readonly untilMs: number;
  /** The value before the first change since `sinceMs`. */
  readonly before: Int64 | Uint8Array | null;
  readonly value: Int64 | Uint8Array | null;
  /** The part of the value that open holds have reserved. */
  readonly held: bigint;
  readonly changes: readonly KeyChange[];
  /** The number of earlier changes in the period that were left out because of the limit. */
  readonly omitted: number;
  /** True if the key was a hash, set or sorted set at the end. Of those, only the fields of a hash have histories. */
  readonly isCollection: boolean;
}

/** Finds the changes of a key. Resolves to undefined if there is neither a backup nor the beginning of a log. */
async function findHistory(source: HistorySource, query: HistoryQuery): Promise<FoundHistory | undefined> {
  const part = new KeySearch(source, query, false);
  if (await part.run()) return part.found;
  const whole = new KeySearch(source, query, true);
  await whole.run();
  return whole.found;
}

/** Leads to shard 0 if that has no slots. No split moves it. */
const noSlot = -1;

/** A history, and the shard whose state it has. */
interface Start {
  readonly history: KeyHistory;
  readonly shard: number;
}

class KeySearch {
  readonly #source: HistorySource;
  readonly #query: HistoryQuery;
  readonly #isWhole: boolean;
  readonly #slot: number;
  /** The replay of the shard that has the key. The changes of other replays are not reported. */
  #history: KeyHistory | undefined;
  #isTied = false;
  #cluster = "";
  #fromMs = 0;
  #before: KeyChange["before"] = null;
  #after: Pick<KeyChange, "after" | "held"> = { after: null, held: 0n };
  /** The latest changes: at most twice the limit. */
  #changes: KeyChange[] = [];
  #count = 0;

  constructor(source: HistorySource, query: HistoryQuery, isWhole: boolean) {
    this.#source = source;
    this.#query = query;
    this.#isWhole = isWhole;
    this.#slot = keySlot(query.key);
  }

  get found(): FoundHistory | undefined {
    if (this.#history === undefined) return undefined;
    const { machine } = this.#history;
    const { after: value, held } = this.#after;
    const changes = this.#changes.slice(-this.#query.limit);
    return {
      fromMs: this.#fromMs,
      untilMs: Math.min(machine.logTimeMs, this.#query.untilMs),
      before: this.#before,
      value,
      held,
      changes,
      omitted: this.#count - changes.length,
      isCollection: this.#history.isCollection,
    };
  }

  /**
   * Runs the search. Resolves to false if keys of other slots affect the history, so that all commands must be
   * replayed.
   */
  async run(): Promise<boolean> {
    const { backups, beginning } = this.#source;
    let next = await this.#lastBefore(this.#query.sinceMs);
    if (next < 0 && beginning !== undefined) {
      this.#cluster = beginning.cluster;
      this.#history = this.#begin();
      this.#history.finishLoad();
      await this.#follow({ history: this.#history, shard: beginning.shard }, this.#slot);
    }
    // A later backup adds to the history if the archive has a gap, or if nothing is archived.
    for (next = Math.max(next, 0); next < backups.length && !this.#isOver(this.#history); next++) {
      const backup = await (backups[next] as HistorySource["backups"][number]).open();
      if (this.#isKnown(backup)) continue;
      this.#cluster = backup.description.cluster;
      const start = await this.#load(backup, this.#slot);
      this.#continueWith(start.history, ofGap);
      await this.#follow(start, this.#slot, backup);
    }
    return !this.#isTied;
  }

  /**
   * Returns the index of the last backup whose cut is not after `timeMs`, or -1. The cut is later than the start time
   * in the backup's name, so the backup must be opened.
   */
  async #lastBefore(timeMs: number): Promise<number> {
    const { backups } = this.#source;
    for (let at = backups.length - 1; at >= 0; at--) {
      const backup = backups[at] as HistorySource["backups"][number];
      if (backup.atMs <= timeMs && (await backup.open()).description.cutMs <= timeMs) return at;
    }
    return -1;
  }

  #isOver(history: KeyHistory | undefined): boolean {
    return history !== undefined && (this.#isTied || history.isTied || history.machine.logTimeMs > this.#query.untilMs);
  }

  #begin(): KeyHistory {
    const { database, key } = this.#query;
    const take = (change: KeyChange): void => (history === this.#history ? this.#take(change) : undefined);
    const history = new KeyHistory(new CounterMachine(), { name: { database, key }, isWhole: this.#isWhole, take });
    return history;
  }

  #isKnown(backup: StoredBackup): boolean {
    if (this.#history === undefined || backup.description.cluster !== this.#cluster) return false;
    // The positions of a slot also grow when it goes to another shard.
    return stateOf(backup, this.#slot).position <= this.#history.machine.appliedLsn;
  }

  /** Loads the shard that has `slot`. */
  async #load(backup: StoredBackup, slot: number): Promise<Start> {
    const [history, state] = [this.#begin(), stateOf(backup, slot)];
    const source = filesFrom((file) => backup.read(stateName(file)));
    await readCheckpoint(source, state, (entry) => history.load(entry));
    history.finishLoad();
    return { history, shard: state.shard };
  }

  /** Reports the changes of `history` from now on. `cause` explains it if the key has another value there. */
  #continueWith(history: KeyHistory, cause: KeyChange["cause"]): void {
    const before = this.#history;
    this.#history = history;
    const { machine, value, held } = history;
    if (before === undefined) {
      this.#fromMs = machine.logTimeMs;
      this.#before = value;
      this.#after = { after: value, held };
    } else if (String(before.value) !== String(value)) {
      const location = { position: machine.appliedLsn, atMs: machine.logTimeMs, node: 0 };
      this.#take({ ...location, cause, requests: 0, before: before.value, after: value, held });
    }
  }

  /**
   * Applies the logs of the shards that have `slot`, through splits and merges. With `until`, it stops when that merge
   * is complete, and resolves to its target.
   */
  async #follow(first: Start, slot: number, backup?: StoredBackup, until?: ShardMerge): Promise<Start | undefined> {
    for (let start: Start | undefined = first; start !== undefined;) {
      const history: KeyHistory = start.history;
      const reached = await this.#replay(start, slot, backup, until);
      if (reached === "takeover") return start;
      if (reached !== undefined) {
        start = reached;
        continue;
      }
      this.#isTied ||= history.isTied;
      const merge = history.machine.frozenFor;
      if (this.#isOver(history) || merge === undefined || backup === undefined) return undefined;
      // The target may be younger than the backup. Any of its slots leads to it.
      const guide = merge.targetSlots.ranges[0]?.[0] ?? noSlot;
      start = await this.#follow(await this.#load(backup, guide), guide, backup, merge);
      // A key that was due while it was frozen ends in the target.
      if (start !== undefined && until === undefined) this.#continueWith(start.history, { ...ofGap, type: "end" });
    }
    return undefined;
  }

  /** Replays one shard to its end, to the takeover of `until`, or until `slot` goes to a child, to which it resolves. */
  async #replay(
    { history, shard }: Start,
    slot: number,
    backup?: StoredBackup,
    until?: ShardMerge,
  ): Promise<Start | "takeover" | undefined> {
    const apply: ApplyRecord = (position, record) => {
      history.apply(position, record);
      return !this.#isOver(history);
    };
    const replay = new Replay(shard, history.machine, undefined);
    for await (const change of replay.follow(this.#logOf(replay, backup), apply)) {
      if (change.type === "paused") break;
      if (change.type === "takeover" && change.merge.id === until?.id) return "takeover";
      if (change.type !== "split" || !change.child.origin.leaving.has(slot)) continue;
      history.continueOn(change.child.machine);
      return { history, shard: change.child.shard };
    }
    return undefined;
  }

  async *#logOf({ shard, machine }: Replay, backup: StoredBackup | undefined): Chunks {
    if (backup !== undefined) yield* logIn(backup, shard);
    yield* this.#source.logAfter(this.#cluster, shard, machine.appliedLsn);
  }

  #take(change: KeyChange): void {
    const { sinceMs, untilMs, limit } = this.#query;
    if (change.atMs > untilMs) return;
    this.#after = change;
    if (change.atMs < sinceMs) {
      this.#before = change.after;
      return;
    }
    const last = this.#changes.at(-1);
    if (last !== undefined && this.#isSameStep(last, change)) {
      const cause = last.cause.user === change.cause.user ? change.cause : { ...change.cause, user: null };
      this.#changes[this.#changes.length - 1] = { ...change, cause, before: last.before };
      return;
    }
    this.#count++;
    this.#changes.push(change);
    if (this.#changes.length >= 2 * limit) this.#changes = this.#changes.slice(-limit);
  }

  /** True if two changes are merged into one step. A gap is never merged away, so that it shows in the history. */
  #isSameStep(last: KeyChange, next: KeyChange): boolean {
    const { stepMs } = this.#query;
    // A counter with a rate would otherwise have a line for each record of its shard.
    if (last.cause.type === "drain" && next.cause.type === "drain") return true;
    if (stepMs === undefined || last.cause.type === "unknown") return false;
    return Math.floor(last.atMs / stepMs) === Math.floor(next.atMs / stepMs);
  }
}

function stateOf({ description: { map, shards } }: StoredBackup, slot: number): BackupShard {
  const shard = slot === noSlot ? 0 : fromStoredMap(map).shardOf(slot);
  const state = shards.find((each) => each.shard === shard);
  if (state === undefined) throw new QuipuError("BACKUP_CORRUPT", `the backup is damaged: it lacks shard ${shard}`);
  return state;
}
