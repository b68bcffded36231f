/**
 * The naive model of the state machine, whose replies are the ones that clients must get. It also keeps the value of
 * every counter after each step of the log, so that a read can be checked at any place.
 */
import type { Command } from "@quipu/state";
import { Model, replyText, type Value, valueReply } from "@quipu/state/testing";

export interface NaiveHeader {
  readonly node: number;
  readonly incarnation: number;
  readonly number: number;
  readonly stampMs: number;
  /** The writer's clock, if it was ahead of log time and not yet trusted; else 0. */
  readonly clockMs: number;
}

/**
 * A place in the log: after step `step` of record `lsn`. Step 0 is the expiry at its start; then each reply is a step.
 */
export interface Place {
  readonly lsn: number;
  readonly step: number;
}

interface Version extends Place {
  readonly value: Value | undefined;
}

export class NaiveModel {
  /** True once a record had a clock that was ahead of log time, and not trusted. */
  hasMetDoubt = false;
  readonly #model: Model;
  /** The versions of each counter in log order, by its name (`database/key`). */
  readonly #versions = new Map<string, Version[]>();
  #place: Place = { lsn: 0, step: 0 };

  constructor(refusalRetentionMs: number) {
    this.#model = new Model(refusalRetentionMs);
  }

  get logTimeMs(): number {
    return this.#model.state.logTimeMs;
  }

  /** The number of replies of the current record so far. */
  get step(): number {
    return this.#place.step;
  }

  /**
   * Begins a record and removes expired counters. Returns false, and does nothing, if the record must not be applied.
   */
  beginRecord(lsn: number, header: NaiveHeader): boolean {
    if (!this.#model.admits(header)) return false;
    this.#place = { lsn, step: 0 };
    this.#model.beginRecord({ lsn, ...header });
    this.hasMetDoubt ||= header.clockMs > this.logTimeMs;
    this.#keepVersions();
    return true;
  }

  /** The reply to the next command (one add of a run counts as one). */
  apply(command: Command): string {
    this.#place = { lsn: this.#place.lsn, step: this.#place.step + 1 };
    const reply = replyText(this.#model.apply(command));
    this.#keepVersions();
    return reply;
  }

  /** Returns the version of a key in database 0, as `lsn-index`. */
  versionOf(key: string): string {
    return this.#model.state.version(0, key);
  }

  /** The reply to a GET of the counter at `place`. */
  valueAt(name: string, place: Place): string {
    const isBefore = ({ lsn, step }: Place): boolean => lsn < place.lsn || (lsn === place.lsn && step <= place.step);
    const value = this.#versions.get(name)?.findLast(isBefore)?.value;
    return value === undefined ? "nil" : replyText(valueReply(value));
  }

  /** Steps of record `lsn`, above `afterStep`, that changed the counter, in order. */
  stepsWithin(name: string, lsn: number, afterStep: number): readonly number[] {
    const versions = this.#versions.get(name) ?? [];
    return versions.filter((version) => version.lsn === lsn && version.step > afterStep).map(({ step }) => step);
  }

  #keepVersions(): void {
    const { changed, counters } = this.#model.state;
    for (const name of changed) {
      const version = { ...this.#place, value: counters.get(name)?.value };
      const versions = this.#versions.get(name);
      if (versions === undefined) this.#versions.set(name, [version]);
      else versions.push(version);
    }
    changed.clear();
  }
}
