/**
 * Tracks up to which position of the virtual log each replica of a shard has its state durably stored. The replicas
 * report this to each other periodically. It has two uses:
 *
 * - The log is dropped up to where a majority and every live replica no longer need it, if it has no members of its own
 *   (etcd, ZooKeeper, `local`), or is sealed, because its own members may have left since.
 * - A leaving replica is removed once the remaining ones have the data.
 *
 * In a datastore the disks count for nothing. There a replica reports the position above which its node needs the log.
 */
import { type Configuration, type MemberId, membersMax, membersOf, quorumIndex } from "@quipu/consensus";
import { type Clock, lsn, type Lsn } from "@quipu/core";
import type { Stored } from "@quipu/protocol";
import type { Shard, ShardLink } from "@quipu/shard";

export interface StoredPositionsOptions {
  readonly shard: number;
  readonly link: ShardLink;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly configuration: () => Configuration;
  /** True if trimming or a move currently depends on these reports. */
  readonly isNeeded: () => boolean;
  /** Returns the position to report in place of the stored one. */
  readonly reported?: () => number;
}

/** The parts of this node's replica that the reports need. */
export type StoredReplica = Pick<Shard, "isServing" | "parts">;

/** Returns the position up to which the replica's state is durably stored, or 0 between two incarnations. */
export function storedUpTo({ parts }: StoredReplica): number {
  return parts.checkpointer?.statistics.checkpointedUpTo ?? 0;
}

interface Heard extends Pick<Stored, "upTo" | "releasedUpTo" | "isServing"> {
  readonly heardMs: number;
}

const reportMs = 1_000;
/** A replica that has been silent this long no longer holds back trimming. It will catch up from a snapshot. */
const aliveMs = 5_000;

/** Exchanges, with the other replicas of a shard, the position up to which each has stored its state. */
export class StoredPositions {
  readonly #options: StoredPositionsOptions;
  #own = 0;
  #replica: StoredReplica | undefined;
  readonly #others: Map<MemberId, Heard> = new Map();
  #cancelTimer: (() => void) | undefined;

  constructor(options: StoredPositionsOptions) {
    this.#options = options;
    options.link.handle("stored", (from, stored) => this.#heard(from, stored));
    this.#later();
  }

  /** Resumes the periodic reports after {@link close}. */
  resume(): void {
    if (this.#cancelTimer === undefined) this.#later();
  }

  /** Ends the periodic reports. Those of other members are still recorded. */
  close(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
  }

  /**
   * Sets this node's replica, and reports it to the others immediately. Undefined means that the node has none any
   * more.
   */
  follow(replica: StoredReplica | undefined): void {
    this.#replica = replica;
    if (replica === undefined) this.#own = 0;
    else this.report();
  }

  /** True if the replica of `member` is serving and has stored the state up to `atLeast`. */
  serves(member: MemberId, atLeast: number): boolean {
    const isServing = member === this.#options.link.member ? this.#isServing : this.#others.get(member)?.isServing;
    return isServing === true && this.hasStored(member, atLeast);
  }

  /** True if `member` is alive and has stored the state up to `atLeast`. */
  hasStored(member: MemberId, atLeast: number): boolean {
    const upTo = member === this.#options.link.member ? this.#storedUpTo : this.#others.get(member)?.upTo;
    return upTo !== undefined && upTo >= atLeast && this.isAlive(member);
  }

  isAlive(member: MemberId): boolean {
    const { link, clock } = this.#options;
    const heardMs = this.#others.get(member)?.heardMs ?? Number.NEGATIVE_INFINITY;
    return member === link.member || clock.monotonicMs() - heardMs <= aliveMs;
  }

  /**
   * Notes that this node has durably stored the state up to `upTo`, and that none of its readers needs the log below.
   * Returns the position that a majority and all live replicas have released in this way.
   */
  agreed(upTo: Lsn = lsn(0)): Lsn {
    if (upTo > this.#own) {
      this.#own = upTo;
      this.report();
    }
    const { link, configuration } = this.#options;
    const members = configuration();
    const reportedBy = (member: MemberId): number =>
      member === link.member ? this.#own : (this.#others.get(member)?.releasedUpTo ?? 0);
    let agreed = Math.min(this.#own, quorumIndex(members, reportedBy));
    for (const member of membersOf(members)) if (this.isAlive(member)) agreed = Math.min(agreed, reportedBy(member));
    return lsn(agreed);
  }

  /** Returns the highest position that any other live member has durably stored. */
  elsewhere(): Lsn {
    return lsn(Math.max(0, ...this.ofOthers()));
  }

  /** Returns the positions that the other live members have reported. */
  ofOthers(): readonly number[] {
    return [...this.#others].flatMap(([member, { upTo }]) => (this.isAlive(member) ? upTo : []));
  }

  #heard(from: MemberId, { upTo, releasedUpTo, isServing }: Stored): void {
    const known = this.#others.get(from);
    if (known === undefined)
      for (const member of this.#others.keys())
        if (!this.isAlive(member) && this.#others.size >= membersMax) this.#others.delete(member);
    if (known === undefined && this.#others.size >= 2 * membersMax) return;
    this.#others.set(from, { upTo, releasedUpTo, isServing, heardMs: this.#options.clock.monotonicMs() });
  }

  get #isServing(): boolean {
    return this.#replica?.isServing === true;
  }

  get #storedUpTo(): number {
    return Math.max(this.#own, this.#replica === undefined ? 0 : storedUpTo(this.#replica));
  }

  /** Reports this replica's position immediately, without waiting for the next periodic report. */
  report(): void {
    const { link, shard, reported } = this.#options;
    const upTo = Math.min(reported?.() ?? this.#storedUpTo, Number.MAX_SAFE_INTEGER);
    const stored = { type: "stored", shard, upTo, releasedUpTo: this.#own, isServing: this.#isServing } as const;
    for (const peer of link.near()) link.send(peer, stored);
  }

  #later(): void {
    this.#cancelTimer = this.#options.clock.setTimer(
      reportMs,
      () => {
        // Report even a position of 0: it shows that this replica is alive and must be waited for.
        if (this.#options.isNeeded()) this.report();
        this.#later();
      },
      "periodic",
    );
  }
}
