/** A segment of the chain with its loglet open. Translates between positions of the log and of the loglet. */
import { invariant, lsn, type Lsn, QuipuError } from "@quipu/core";
import type {
  Appended,
  ChainSegment,
  LogDelivery,
  Loglet,
  LogletName,
  LogReplication,
  Subscription,
  Tail,
} from "../loglet.ts";
import { nameOf, positionInLog, positionInLoglet } from "./chain.ts";
import type { ChainMembers } from "./chain-members.ts";

export class OpenSegment {
  readonly name: LogletName;
  readonly base: Lsn;
  readonly jumpsTo: Lsn;
  /** The first position after this segment. Set once, when the chain has it. */
  end: Lsn | undefined;
  /** True once this node knows a chain in which another segment is the last one. It may not have adopted it yet. */
  isSuperseded = false;
  /** Undefined if this node has no replica of the segment. */
  readonly #loglet: Loglet | undefined;
  /** 0 if the loglet and the log have the same positions. */
  readonly #offset: number;
  /** This node has requested trimming up to here, in positions of the log. */
  #trimmedUpTo: number;
  /** Number of appends without an outcome. To keep the order, the successor takes no appends before it is zero. */
  #appending = 0;
  #onIdle: (() => void)[] = [];

  constructor(segment: Pick<ChainSegment, "base" | "jumpsTo" | "end">, name: LogletName, loglet: Loglet | undefined) {
    this.name = name;
    this.base = segment.base;
    this.end = segment.end;
    this.#loglet = loglet;
    this.jumpsTo = segment.jumpsTo ?? segment.base;
    this.#offset = this.jumpsTo - 1;
    this.#trimmedUpTo = segment.base - 1;
  }

  get isHere(): boolean {
    return this.#loglet !== undefined;
  }

  get needsRollover(): boolean {
    return this.#loglet?.needsRollover === true;
  }

  get problem(): string | undefined {
    return this.#loglet?.problem;
  }

  get isLeaderless(): boolean {
    return this.#loglet?.isLeaderless === true;
  }

  is(name: LogletName): boolean {
    return nameOf(name) === nameOf(this.name);
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    if (this.#loglet === undefined) return Promise.reject(this.#elsewhere());
    const appended = this.#loglet.append(records);
    if (this.#offset === 0) return appended;
    return appended.then(({ first, last }) => ({ first: this.toLog(first), last: this.toLog(last) }));
  }

  /** Call before an append, and {@link OpenSegment.appendEnded} once it has its outcome. */
  appendBegun(): void {
    this.#appending++;
  }

  appendEnded(): void {
    this.#appending--;
    if (this.#appending === 0) for (const resolve of this.#onIdle.splice(0)) resolve();
  }

  /** Resolves when every append that began has its outcome. */
  idle(): Promise<void> {
    if (this.#appending === 0) return Promise.resolve();
    return new Promise((resolve) => this.#onIdle.push(resolve));
  }

  async tail(): Promise<Tail> {
    if (this.#loglet === undefined) throw this.#elsewhere();
    return this.#tailToLog(await this.#loglet.tail());
  }

  tailNow(): Tail | undefined {
    const tail = this.#loglet?.tailNow?.();
    return tail === undefined ? undefined : this.#tailToLog(tail);
  }

  /** Reads in positions of the log. This node must have a replica of the segment. */
  read(from: Lsn, onDelivery: (delivery: LogDelivery) => void): Subscription {
    invariant(this.#loglet !== undefined, `this node has no replica of the segment at ${this.base}`);
    return this.#loglet.read(lsn(positionInLoglet(this, from - 1) + 1), (delivery) => {
      if (this.#offset === 0) onDelivery(delivery);
      else if (delivery.type === "records") onDelivery({ ...delivery, first: this.toLog(delivery.first) });
      else onDelivery({ ...delivery, trimmedUpTo: this.toLog(delivery.trimmedUpTo) });
    });
  }

  /** Trims up to `upTo`, which may lie beyond this segment. */
  async trim(upTo: Lsn): Promise<void> {
    const last = Math.min(upTo, (this.end ?? Infinity) - 1);
    if (last < this.jumpsTo) return;
    await this.#loglet?.trim(positionInLoglet(this, last));
    this.#trimmedUpTo = Math.max(this.#trimmedUpTo, last);
  }

  /** Seals the segment and returns its final tail. */
  async seal(): Promise<Lsn> {
    if (this.#loglet === undefined) throw this.#elsewhere();
    await this.#loglet.seal();
    const { tail, sealed } = await this.tail();
    invariant(sealed, `V2: the segment at ${this.base} is not sealed after its seal`);
    return tail;
  }

  /** See {@link Loglet.supersede}. */
  supersede(): void {
    this.isSuperseded = true;
    this.#loglet?.supersede?.();
  }

  /** True if the segment is sealed and this node no longer needs it. */
  get isTrimmed(): boolean {
    return this.end !== undefined && this.#loglet !== undefined && this.#trimmedUpTo >= this.end - 1;
  }

  /** True if the segment is sealed and, as far as this node can know, no node needs it any more. */
  isNeededNoMore(members: ChainMembers | undefined): boolean {
    if (this.end === undefined || members?.mayDrop?.(lsn(this.end - 1)) === false) return false;
    if (members?.haveAll?.(lsn(this.end - 1)) === true) return true;
    if (this.#loglet === undefined) return false;
    const { replication } = this.#loglet;
    return replication === undefined ? this.isTrimmed : this.toLog(replication.agreedUpTo()) >= this.end - 1;
  }

  /** The engine's replication, in positions of the loglet. */
  get replication(): LogReplication | undefined {
    return this.#loglet?.replication;
  }

  /** Like {@link LogReplication.startAt}. A log without replicas needs no data, so the result is empty. */
  startAt(position: Lsn): Uint8Array | undefined {
    // Positions below the base belong to the previous segment; a state from there does not reach the start of this one.
    if (position < this.base - 1 || this.#loglet === undefined) return undefined;
    const { replication } = this.#loglet;
    if (replication !== undefined) return replication.startAt(positionInLoglet(this, position));
    return position < this.#trimmedUpTo ? undefined : new Uint8Array();
  }

  toLog(position: number): Lsn {
    return positionInLog(this, position);
  }

  async close(): Promise<void> {
    await this.#loglet?.close();
  }

  #elsewhere(): QuipuError {
    return new QuipuError("OVERLOADED", "this node has no replica of the log yet; it is about to join");
  }

  #tailToLog(tail: Tail): Tail {
    return this.#offset === 0 ? tail : { tail: lsn(this.toLog(tail.tail - 1) + 1), sealed: tail.sealed };
  }
}
