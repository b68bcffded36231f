/**
 * The log in memory: the entries after a start, the commit position, and the entries that affect the group itself: the
 * configuration in force and the seal. Independent of disks, messages and roles.
 *
 * In this file and in `durability.ts`, checks on the path of every message build their text only when they fail:
 * building it at every call would take a fifth of the time of a step.
 */
import { invariant } from "@quipu/core";
import type { Entry, LogStart, RestoredState } from "../contract.ts";
import { entryBytes, moved } from "../entries.ts";
import type { Configuration, LogIndex, Term } from "../quantities.ts";
import type { RaftFailpoint } from "./failpoint.ts";

interface PlacedConfiguration {
  readonly index: LogIndex;
  readonly configuration: Configuration;
}

export class RaftLog {
  readonly #failpoint: RaftFailpoint | undefined;
  #start: LogStart;
  /** Entry i is at `start.index + 1 + i`. */
  #entries: Entry[] = [];
  /** Never empty: the configuration of the start, then those in the log, ascending. The last one is in force. */
  #configurations: PlacedConfiguration[];
  /** The first seal in the log, committed or not. */
  #sealIndex: LogIndex | undefined;
  /** start.index <= committed <= last; never decreases. */
  #committed: LogIndex;
  #retainedBytes = 0;
  #uncommittedBytes = 0;

  constructor(restored: RestoredState, failpoint: RaftFailpoint | undefined) {
    this.#failpoint = failpoint;
    this.#start = restored.start;
    this.#committed = restored.start.index;
    this.#configurations = [{ index: restored.start.index, configuration: restored.start.configuration }];
    this.append(restored.entries);
  }

  get start(): LogStart {
    return this.#start;
  }

  get last(): LogIndex {
    return moved(this.#start.index, this.#entries.length);
  }

  get lastTerm(): Term {
    return this.#entries.at(-1)?.term ?? this.#start.term;
  }

  get committed(): LogIndex {
    return this.#committed;
  }

  get retainedBytes(): number {
    return this.#retainedBytes;
  }

  get uncommittedBytes(): number {
    return this.#uncommittedBytes;
  }

  /** In force as soon as it is in the log, committed or not (Raft §6). */
  get configuration(): Configuration {
    return this.#newestConfiguration().configuration;
  }

  get configurationIndex(): LogIndex {
    return this.#newestConfiguration().index;
  }

  /** The configurations that may be the group's: the last committed one and all after it, ascending. */
  possibleConfigurations(): readonly Configuration[] {
    const committed = this.#configurations.findLastIndex((placed) => placed.index <= this.#committed);
    return this.#configurations.slice(committed).map((placed) => placed.configuration);
  }

  /** The first seal in the log, committed or not. */
  get sealIndex(): LogIndex | undefined {
    return this.#sealIndex;
  }

  get sealedAt(): LogIndex | undefined {
    return this.#sealIndex !== undefined && this.#sealIndex <= this.#committed ? this.#sealIndex : undefined;
  }

  entry(index: LogIndex): Entry | undefined {
    return this.#entries[index - this.#start.index - 1];
  }

  /** The term of an entry in the log or of the one before its first; otherwise undefined. */
  termAt(index: LogIndex): Term | undefined {
    return index === this.#start.index ? this.#start.term : this.entry(index)?.term;
  }

  /**
   * The last index up to `index` whose term is at most `term`; undefined if it would be before the start. Terms never
   * decrease along a log, which allows a binary search.
   */
  lastOfTermAtMost(index: LogIndex, term: Term): LogIndex | undefined {
    if (index < this.#start.index || this.#start.term > term) return undefined;
    let low = 0; // Number of entries kept: up to `low` the term is small enough.
    let high = Math.min(index, this.last) - this.#start.index;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if ((this.#entries[middle - 1]?.term ?? this.#start.term) <= term) low = middle;
      else high = middle - 1;
    }
    return moved(this.#start.index, low);
  }

  /** Entries from `from` on within both limits; at least one, if there is one. */
  slice(from: LogIndex, entriesMax: number, bytesMax: number): { readonly entries: readonly Entry[]; bytes: number } {
    const begin = from - this.#start.index - 1;
    if (!(begin >= 0)) invariant(false, `entries from ${from} are trimmed, the log begins after ${this.#start.index}`);
    let bytes = 0;
    let end = begin;
    for (const limit = Math.min(this.#entries.length, begin + entriesMax); end < limit; end++) {
      const size = entryBytes(this.#entries[end] as Entry);
      if (end > begin && bytes + size > bytesMax) break;
      bytes += size;
    }
    return { entries: this.#entries.slice(begin, end), bytes };
  }

  append(entries: readonly Entry[]): void {
    let expected = this.last + 1;
    let term = this.lastTerm;
    for (const entry of entries) {
      if (entry.index !== expected || entry.term < term) {
        invariant(false, `R3: append of ${entry.index} (term ${entry.term}) behind ${expected - 1} (term ${term})`);
      }
      expected += 1;
      term = entry.term;
      const size = entryBytes(entry);
      this.#retainedBytes += size;
      this.#uncommittedBytes += size;
      this.#entries.push(entry);
      if (entry.kind === "configuration") {
        this.#configurations.push({ index: entry.index, configuration: entry.configuration });
      } else if (entry.kind === "seal" && this.#failpoint !== "seal-not-final") {
        this.#sealIndex ??= entry.index;
      }
    }
  }

  /** Removes entries from `from` on, with their configurations and seal. */
  truncateFrom(from: LogIndex): void {
    invariant(from > this.#committed, `R4: truncates from ${from}, but ${this.#committed} is committed`);
    invariant(from <= this.last, `truncates from ${from} beyond the last, ${this.last}`);
    const keep = from - this.#start.index - 1;
    for (let at = keep; at < this.#entries.length; at++) {
      const size = entryBytes(this.#entries[at] as Entry);
      this.#retainedBytes -= size;
      this.#uncommittedBytes -= size;
    }
    this.#entries.length = keep;
    if (this.#sealIndex !== undefined && this.#sealIndex >= from) this.#sealIndex = undefined;
    this.#configurations = this.#configurations.filter((placed, at) => at === 0 || placed.index < from);
  }

  commitTo(to: LogIndex): void {
    if (!(to >= this.#committed)) invariant(false, `R4: commit went back: ${this.#committed} -> ${to}`);
    if (!(to <= this.last)) invariant(false, `R6: commits ${to}, but the log ends at ${this.last}`);
    const begin = this.#committed - this.#start.index;
    const end = to - this.#start.index;
    for (let at = begin; at < end; at++) this.#uncommittedBytes -= entryBytes(this.#entries[at] as Entry);
    this.#committed = to;
  }

  /**
   * The log start after `index`. Undefined if the log does not reach it, or if the configuration at that index is
   * unknown: a member that joined has entries that are older than its first configuration.
   */
  startAt(index: LogIndex): LogStart | undefined {
    const term = this.termAt(index);
    if (term === undefined) return undefined;
    const configuration = this.#configurations.findLast((placed) => placed.index <= index)?.configuration;
    return configuration === undefined || configuration.voters.length === 0
      ? undefined
      : { index, term, configuration };
  }

  /** Makes the log begin after `upTo`, which must be committed; undefined if that is not possible. */
  trim(upTo: LogIndex): LogStart | undefined {
    invariant(upTo <= this.#committed, `R4: trims up to ${upTo}, but only ${this.#committed} is committed`);
    const start = this.startAt(upTo);
    if (start === undefined) return undefined;
    const gone = upTo - this.#start.index;
    for (let at = 0; at < gone; at++) this.#retainedBytes -= entryBytes(this.#entries[at] as Entry);
    this.#entries = this.#entries.slice(gone);
    this.#configurations = [
      { index: upTo, configuration: start.configuration },
      ...this.#configurations.filter((placed) => placed.index > upTo),
    ];
    this.#start = start;
    return start;
  }

  /** Empties the log, which now begins after `start`: a state snapshot replaces the old entries. */
  restart(start: LogStart): void {
    invariant(start.index > this.#committed, `R4: restarts at ${start.index}, but ${this.#committed} is committed`);
    // The configuration comes from the snapshot, never from the log that it replaces.
    this.#start = start;
    this.#entries = [];
    this.#configurations = [{ index: start.index, configuration: start.configuration }];
    this.#sealIndex = undefined;
    this.#committed = start.index;
    this.#retainedBytes = 0;
    this.#uncommittedBytes = 0;
  }

  #newestConfiguration(): PlacedConfiguration {
    return this.#configurations.at(-1) as PlacedConfiguration;
  }
}
