/**
 * The naive model of the state machine, whose replies are the ones that clients must get. It also keeps the value of
 * every counter after each step of the log, so that a read can be checked at any point.
 */
import { type Command, firstFieldDatabase } from "@quipu/state";
import { counterName, hashOf, Model, replyText, type Value, valueReply } from "@quipu/state/testing";
import { bytesOf, counterNamed, textOf } from "../text.ts";

export interface NaiveHeader {
  readonly node: number;
  readonly incarnation: number;
  readonly number: number;
  readonly stampMs: number;
  /** The writer's clock, if it was ahead of log time and not yet trusted; else 0. */
  readonly clockMs: number;
  readonly featureLevel: number;
}

/**
 * A place in the log: after step `step` of record `lsn`. Step 0 is the expiry at its start; then each reply is a step.
 */
export interface Point {
  readonly lsn: number;
  readonly step: number;
}

interface Version extends Point {
  readonly value: Value | undefined;
  readonly expires: boolean;
}

export class NaiveModel {
  readonly #model: Model;
  /** The versions of each counter in log order, by its name (`database/key`). */
  readonly #versions = new Map<string, Version[]>();
  /** The last position at which a hold on a counter was open, by the counter's name. */
  readonly #heldUntil = new Map<string, number>();
  /** The counters that have an open hold now. */
  readonly #held = new Set<string>();
  /** The records whose clock was ahead of log time, and not trusted. */
  readonly #recordsInDoubt = new Set<number>();
  #point: Point = { lsn: 0, step: 0 };

  constructor(refusalRetentionMs: number) {
    this.#model = new Model(refusalRetentionMs);
  }

  get logTimeMs(): number {
    return this.#model.state.logTimeMs;
  }

  /** The number of replies of the current record so far. */
  get step(): number {
    return this.#point.step;
  }

  /**
   * Begins a record and removes expired counters. Returns false, and does nothing, if the record must not be applied.
   */
  beginRecord(
    lsn: number,
    header: NaiveHeader,
    onEffect: (effect: "counter drained" | "first-use window ended") => void,
  ): boolean {
    if (!this.#model.admits(header)) return false;
    this.#point = { lsn, step: 0 };
    const { state } = this.#model;
    const before = [...state.counters];
    this.#model.beginRecord({ lsn, ...header });
    for (const [name, { database, key, value, drain }] of before) {
      if (state.counters.get(name)?.value === value) continue;
      if (drain !== undefined) onEffect("counter drained");
      else if (state.timesOf(database, key)?.window.fromFirstUse === true) onEffect("first-use window ended");
    }
    if (header.clockMs > this.logTimeMs) this.#recordsInDoubt.add(lsn);
    this.#keepVersions();
    return true;
  }

  /** The reply to the next command (one add of a run counts as one). */
  apply(command: Command): string {
    this.#point = { lsn: this.#point.lsn, step: this.#point.step + 1 };
    const reply = replyText(this.#model.apply(command));
    this.#keepVersions();
    return reply;
  }

  endRecord(): void {
    this.#model.endRecord();
  }

  /** Returns the version of a key in database 0, as `lsn-index`. */
  versionOf(key: string): string {
    return this.#model.state.version(0, key);
  }

  /** The reply to a GET of the counter at `point`. */
  valueAt(name: string, point: Point): string {
    const isBefore = ({ lsn, step }: Point): boolean => lsn < point.lsn || (lsn === point.lsn && step <= point.step);
    const value = this.#versions.get(name)?.findLast(isBefore)?.value;
    return value === undefined ? "nil" : replyText(valueReply(value));
  }

  isRecordInDoubt(lsn: number): boolean {
    return this.#recordsInDoubt.has(lsn);
  }

  /** True if the counter, or the hash of which it is a field, has an expiry, a hold or a window in record `lsn`. */
  mayDependOnTime(name: string, lsn: number): boolean {
    const versions = this.#versions.get(name) ?? [];
    const { database, key } = counterNamed(name);
    const hash = database >= firstFieldDatabase && hashOf(database, textOf(key));
    if (hash && this.mayDependOnTime(counterName(hash.database, bytesOf(hash.key)), lsn)) return true;
    return (
      versions.findLast((version) => version.lsn < lsn)?.expires === true ||
      versions.some((version) => version.lsn === lsn && version.expires) ||
      this.#held.has(name) ||
      (this.#heldUntil.get(name) ?? -1) >= lsn ||
      this.#model.state.windowEndMs(database, textOf(key)) !== undefined
    );
  }

  /** Steps of record `lsn`, above `afterStep`, that changed the counter, in order. */
  stepsWithin(name: string, lsn: number, afterStep: number): readonly number[] {
    const versions = this.#versions.get(name) ?? [];
    return versions.filter((version) => version.lsn === lsn && version.step > afterStep).map(({ step }) => step);
  }

  #keepVersions(): void {
    const { changed, counters, holds } = this.#model.state;
    const { lsn } = this.#point;
    // The positions since the previous record had none, for example because of an election.
    for (const name of this.#held) this.#heldUntil.set(name, Math.max(lsn - 1, this.#heldUntil.get(name) ?? 0));
    this.#held.clear();
    for (const { state, database, amounts } of holds.values()) {
      if (state !== "open") continue;
      for (const { key } of amounts) this.#held.add(counterName(database, bytesOf(key)));
    }
    for (const name of this.#held) this.#heldUntil.set(name, lsn);
    for (const name of changed) {
      const counter = counters.get(name);
      const version = { ...this.#point, value: counter?.value, expires: counter?.expiresAtMs !== undefined };
      const versions = this.#versions.get(name);
      if (versions === undefined) this.#versions.set(name, [version]);
      else versions.push(version);
    }
    changed.clear();
  }
}
