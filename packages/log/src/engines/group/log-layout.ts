/**
 * The layout of a group's log in the write-ahead log. It merges several persists of the core into one write. Raft's log
 * is stored as it is, index by index.
 */
import type { Entry, HardState, LogStart } from "@quipu/consensus";
import { encodeEntry, encodeGroupState, type GroupState } from "@quipu/protocol";
import type { GroupWrite } from "../../write-ahead-log/format.ts";
import type { PersistContent } from "./group-host.ts";

/** One planned write. Only one is open at a time; it is applied completely or not at all. */
export interface PlannedWrite {
  readonly write: GroupWrite;
  /** Called when the write is durable. */
  done(): void;
}

export interface LogLayout {
  /** The start of the log, as it is durable on disk. */
  readonly start: LogStart;
  /**
   * True if a persist that is too large for one write may be split into several, in order. The core learns of it only
   * after the last one.
   */
  readonly maySplit: boolean;
  /** Merges persists into one write. Returns undefined if there is nothing to write. */
  plan(persists: readonly PersistContent[]): PlannedWrite | undefined;
  /** Plans a trim that overtakes waiting persists to free disk space. Returns undefined if it would free none. */
  planTrim(trim: LogStart): PlannedWrite | undefined;
  /** Rewrites the whole log into the newest segment. */
  planRewrite(entries: readonly Entry[]): PlannedWrite;
}

/** The group's state after these persists; the same object if none changes it. */
export function stateAfter(before: GroupState, persists: readonly PersistContent[]): GroupState {
  let { hardState, start }: { hardState: HardState; start: LogStart } = before;
  for (const persist of persists) {
    hardState = persist.hardState ?? hardState;
    start = persist.restart ?? start;
    // A later trim may have overtaken this one.
    if (persist.trim !== undefined && persist.trim.index > start.index) start = persist.trim;
  }
  const isSame = hardState === before.hardState && start === before.start;
  return isSame ? before : { engine: before.engine, hardState, start };
}

/** The layout of a Raft log: entry i of the log is record i of the group. */
export class DenseLayout implements LogLayout {
  readonly maySplit = false;
  #state: GroupState;

  constructor({ engine, hardState, start }: GroupState) {
    this.#state = { engine, hardState, start };
  }

  get start(): LogStart {
    return this.#state.start;
  }

  plan(persists: readonly PersistContent[]): PlannedWrite | undefined {
    const after = stateAfter(this.#state, persists);
    const write = mergedWrite(persists);
    if (after !== this.#state) write.hardState = encodeGroupState(after);
    return Object.keys(write).length === 0 ? undefined : this.#planned(write, after);
  }

  planTrim(trim: LogStart): PlannedWrite | undefined {
    if (trim.index <= this.start.index) return undefined;
    const after = { ...this.#state, start: trim };
    return this.#planned({ hardState: encodeGroupState(after), trimUpTo: trim.index }, after);
  }

  planRewrite(entries: readonly Entry[]): PlannedWrite {
    const write = {
      hardState: encodeGroupState(this.#state),
      restartAt: this.start.index + 1,
      ...(entries.length > 0 && { records: entries.map(encodeEntry) }),
    };
    return this.#planned(write, this.#state);
  }

  #planned(write: GroupWrite, after: GroupState): PlannedWrite {
    return {
      write,
      done: () => {
        this.#state = after;
      },
    };
  }
}

type OpenWrite = { -readonly [Part in keyof GroupWrite]: GroupWrite[Part] };

/** Merges everything except the hard state. This runs for every record, so it uses no object spreads. */
function mergedWrite(persists: readonly PersistContent[]): OpenWrite {
  let restartAt: number | undefined;
  let trimUpTo: number | undefined;
  let truncateFrom: number | undefined;
  let entries: Entry[] = [];
  for (const persist of persists) {
    if (persist.restart !== undefined) {
      restartAt = persist.restart.index + 1;
      trimUpTo = undefined;
      truncateFrom = undefined;
      entries = [];
    }
    if (persist.trim !== undefined) trimUpTo = persist.trim.index;
    if (persist.truncateFrom !== undefined) {
      const first = entries[0]?.index ?? Number.POSITIVE_INFINITY;
      if (persist.truncateFrom < first) truncateFrom = Math.min(truncateFrom ?? first, persist.truncateFrom);
      entries.length = Math.max(0, Math.min(entries.length, persist.truncateFrom - first));
    }
    for (const entry of persist.append) entries.push(entry);
  }
  const write: OpenWrite = {};
  if (restartAt !== undefined) write.restartAt = restartAt;
  if (trimUpTo !== undefined) write.trimUpTo = trimUpTo;
  if (truncateFrom !== undefined) write.truncateFrom = truncateFrom;
  if (entries.length > 0) write.records = entries.map(encodeEntry);
  return write;
}
