/**
 * Up to where the replicas of a shard have the state in synced snapshots, in positions of the virtual log. A log that keeps no
 * members of its own (etcd, ZooKeeper, one node) may be trimmed to what a majority has, and every replica that is alive. A
 * replica that has to go is given up once those that stay have the data. Every replica tells the others now and then.
 */
import { type Configuration, type MemberId, membersMax, membersOf, quorumIndex } from "@quipu/consensus";
import { type Clock, lsn, type Lsn } from "@quipu/core";
import type { Shard, SnapshotLink } from "@quipu/shard";

export interface StoredPositionsOptions {
  readonly shard: number;
  readonly link: SnapshotLink;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly configuration: () => Configuration;
  /** Whether the log, or a replica that moves, goes by what is said here. */
  readonly isNeeded: () => boolean;
}

/** The replica of this node. */
export type StoredReplica = Pick<Shard, "isServing" | "parts">;

/** Up to here its state is in the synced store; 0 between two lives. */
export function storedUpTo({ parts }: StoredReplica): number {
  return parts.checkpointer?.statistics.checkpointedUpTo ?? 0;
}

interface Heard {
  readonly upTo: number;
  readonly isServing: boolean;
  readonly heardMs: number;
}

const sayMs = 1_000;
/** Who was not heard of for so long is not waited for: a snapshot brings what it lacks. */
const aliveMs = 5_000;

export class StoredPositions {
  readonly #options: StoredPositionsOptions;
  #own = 0;
  #replica: StoredReplica | undefined;
  readonly #others: Map<MemberId, Heard> = new Map();
  #cancelTimer: (() => void) | undefined;

  constructor(options: StoredPositionsOptions) {
    this.#options = options;
    options.link.handle("stored", (from, { upTo, isServing }) => this.#heard(from, upTo, isServing));
    this.#later();
  }

  close(): void {
    this.#cancelTimer?.();
  }

  /** Tells the others at once of a replica that has just begun to serve. Undefined: this node has none any more. */
  follow(replica: StoredReplica | undefined): void {
    this.#replica = replica;
    if (replica === undefined) this.#own = 0;
    else this.say();
  }

  /** Whether the replica of `member` serves, and has the state up to `atLeast` in its store. */
  serves(member: MemberId, atLeast: number): boolean {
    const { link } = this.#options;
    if (member === link.member) return this.#isServing && this.#storedUpTo >= atLeast;
    const heard = this.#others.get(member);
    return heard?.isServing === true && heard.upTo >= atLeast && this.isAlive(member);
  }

  isAlive(member: MemberId): boolean {
    const { link, clock } = this.#options;
    const heardMs = this.#others.get(member)?.heardMs ?? Number.NEGATIVE_INFINITY;
    return member === link.member || clock.monotonicMs() - heardMs <= aliveMs;
  }

  /** This node has the state up to `upTo` in a synced store. Returns up to where all have it who count. */
  agreed(upTo: Lsn): Lsn {
    if (upTo > this.#own) {
      this.#own = upTo;
      this.say();
    }
    const { link, configuration } = this.#options;
    const members = configuration();
    const said = (member: MemberId): number =>
      member === link.member ? this.#own : (this.#others.get(member)?.upTo ?? 0);
    let agreed = Math.min(this.#own, quorumIndex(members, said));
    for (const member of membersOf(members)) if (this.isAlive(member)) agreed = Math.min(agreed, said(member));
    return lsn(agreed);
  }

  /** Up to here some other member that is alive has the state in a synced store. */
  elsewhere(): Lsn {
    const nowMs = this.#options.clock.monotonicMs();
    const alive = [...this.#others.values()].filter(({ heardMs }) => nowMs - heardMs <= aliveMs);
    return lsn(Math.max(0, ...alive.map(({ upTo }) => upTo)));
  }

  #heard(from: MemberId, upTo: number, isServing: boolean): void {
    const known = this.#others.get(from);
    if (known === undefined && this.#others.size >= 2 * membersMax) return;
    this.#others.set(from, { upTo, isServing, heardMs: this.#options.clock.monotonicMs() });
  }

  get #isServing(): boolean {
    return this.#replica?.isServing === true;
  }

  get #storedUpTo(): number {
    return Math.max(this.#own, this.#replica === undefined ? 0 : storedUpTo(this.#replica));
  }

  /** Tells the others now, not within a second. */
  say(): void {
    const { link, shard } = this.#options;
    for (const peer of link.near()) {
      link.send(peer, { type: "stored", shard, upTo: this.#storedUpTo, isServing: this.#isServing });
    }
  }

  #later(): void {
    this.#cancelTimer = this.#options.clock.setTimer(sayMs, () => {
      // Also nothing: whoever is alive is waited for.
      if (this.#options.isNeeded()) this.say();
      this.#later();
    });
  }
}
