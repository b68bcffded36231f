/**
 * Decides how much of the log can be trimmed. Every member reports how far its synced state snapshots reach; a member
 * trims what a majority and the member itself have covered. A leader keeps the entries that live but lagging members
 * still need.
 */
import { type CoreView, type LogIndex, logIndex, type MemberId, membersOf, quorumIndex } from "@quipu/consensus";
import type { Checkpointed } from "@quipu/protocol";
import type { Delivery } from "./delivery.ts";
import type { GroupHost } from "./group-host.ts";

/**
 * The maximum number of senders that are tracked: members of the configuration, some that left, and some that are
 * joining.
 */
const membersMax = 256;

/** A position is reported twice, because a message may be lost. A group that is awake goes on repeating it. */
const reportsOfEach = 2;

/** What an entry takes in memory beyond the size that the core counts: the object and its slot in the log. */
const entryMemoryBytes = 96;

/** Estimates the memory that a group's log takes. */
export function logBytesOf({ start, last, retainedBytes }: CoreView): number {
  return retainedBytes + (last - start.index) * entryMemoryBytes;
}

export class Trimming {
  readonly #host: GroupHost;
  readonly #delivery: Delivery;
  /** The position up to which this member's own snapshots reach. */
  #own: LogIndex = logIndex(0);
  readonly #others: Map<MemberId, LogIndex> = new Map();
  /** The tick in which each member was last heard from. */
  readonly #heardTicks: Map<MemberId, number> = new Map();
  /** The log began after this index at the last check. */
  #trimmed: number;
  #reportedTicks = 0;
  /** The number of times that `#own` is still to be reported, even if the group is quiesced. */
  #reportsLeft = 0;
  /** The calls of `tick` without a report. Unlike ticks, they go on while the group is quiesced. */
  #silentCalls = 0;

  constructor(host: GroupHost, delivery: Delivery) {
    this.#host = host;
    this.#delivery = delivery;
    this.#trimmed = delivery.first - 1;
  }

  /** True if this node's snapshots are known to reach `upTo`. */
  knows(upTo: LogIndex): boolean {
    return upTo <= this.#own;
  }

  /** Records that this node's synced snapshots hold the state up to `upTo`. Must run inside a job. */
  checkpointed(upTo: LogIndex): void {
    if (upTo <= this.#own) return;
    this.#own = upTo;
    this.#reportsLeft = reportsOfEach;
    this.#trim();
  }

  /** Records that a message arrived from this member. */
  heard(from: MemberId): void {
    if (this.#heardTicks.size < membersMax || this.#heardTicks.has(from)) {
      this.#heardTicks.set(from, this.#host.nowTicks);
    } else {
      this.#forgetOutsiders();
    }
  }

  /** Counts these members as dead from now on. Called when the group quiesces, because their time would never run out. */
  giveUpOn(members: readonly MemberId[]): void {
    for (const member of members) this.#heardTicks.set(member, Number.NEGATIVE_INFINITY);
    this.#trim();
  }

  onCheckpointed(from: MemberId, { upTo }: Checkpointed): void {
    // `#heardTicks` is bounded, and so this map is too.
    if (!this.#heardTicks.has(from)) return;
    // 0 asks for this member's position. A sealed log has no need of that, because it reports 0 itself.
    if (upTo === 0 && this.#own > 0 && this.#delivery.sealedAt === undefined) this.#report([from]);
    // Never decreases: a member that lost its disk returns under another id.
    if (upTo > (this.#others.get(from) ?? 0)) this.#others.set(from, upTo);
    this.#trim();
  }

  /**
   * Returns the position up to which a majority, and every live member, has snapshots and no longer needs the log. Also
   * used for a sealed log, which is discarded as a whole and never trimmed.
   */
  agreedUpTo(): number {
    let agreed = this.#agreed();
    if (logBytesOf(this.#host.inspect()) > this.#host.settings.followerPinBytesMax) return agreed;
    for (const member of membersOf(this.#host.configuration)) {
      if (member !== this.#host.member && this.#isAlive(member)) {
        agreed = Math.min(agreed, this.#others.get(member) ?? 0);
      }
    }
    return agreed;
  }

  /**
   * Reports this member's position, and trims entries that followers no longer need. A quiesced group calls it on the
   * node's beat, so that the report needs no packet of its own.
   */
  tick(): void {
    const { hub, configuration, nowTicks, settings } = this.#host;
    if (this.#reportsLeft > 0) this.#reportsLeft--;
    else if (nowTicks - this.#reportedTicks < settings.checkpointRepeatTicks) return this.#askIfUnheard();
    this.#reportedTicks = nowTicks;
    this.#silentCalls = 0;
    const members = membersOf(configuration);
    // For a sealed log, report even 0: before the other members discard the log they wait for every live member.
    if (this.#delivery.sealedAt !== undefined) this.#report(hub.near());
    else if (this.#own > 0) this.#report(hub.near().filter((peer) => members.includes(peer)));
    this.#trim();
  }

  /** A member that was away has missed the reports, and a quiesced group does not repeat them. */
  #askIfUnheard(): void {
    const { hub, configuration, settings } = this.#host;
    if (++this.#silentCalls < 2 * settings.checkpointRepeatTicks) return;
    this.#silentCalls = 0;
    const members = membersOf(configuration);
    if (this.#agreed() < this.#own)
      this.#report(
        hub.near().filter((peer) => members.includes(peer)),
        logIndex(0),
      );
  }

  #report(peers: readonly MemberId[], upTo: LogIndex = this.#own): void {
    const { hub, group } = this.#host;
    for (const peer of peers) hub.send(peer, { type: "checkpointed", group, upTo });
  }

  #trim(): void {
    this.#trimmed = Math.max(this.#trimmed, this.#delivery.first - 1);
    const upTo = Math.min(this.#agreed(), this.#delivery.delivered);
    if (upTo <= this.#trimmed) return;
    const last = this.#recordAtOrBelow(Math.min(upTo, this.#neededByFollowers()));
    if (last <= this.#trimmed) return;
    this.#trimmed = last;
    this.#host.step({ type: "trim", upTo: logIndex(last) });
  }

  /** Trims end at a record, never at a gap, so that a reader that has all existing records misses nothing. */
  #recordAtOrBelow(index: number): number {
    let at = index;
    while (at > this.#trimmed && this.#host.entry(logIndex(at))?.kind !== "record") at--;
    return at;
  }

  /** Returns the position up to which a majority no longer needs the log. */
  #agreed(): number {
    const reportedBy = (member: MemberId): number =>
      member === this.#host.member ? this.#own : (this.#others.get(member) ?? 0);
    return Math.min(this.#own, quorumIndex(this.#host.configuration, reportedBy));
  }

  /**
   * Returns the position up to which every live member has the log, except those so far behind that they need a
   * snapshot instead.
   */
  #neededByFollowers(): number {
    const { followerPinBytesMax } = this.#host.settings;
    let needed = Number.POSITIVE_INFINITY;
    if (logBytesOf(this.#host.inspect()) > followerPinBytesMax) return needed;
    for (const { member, match, state } of this.#host.inspect().progress) {
      // Keep the log for a member that is fetching a snapshot, because it continues above that snapshot; otherwise it
      // might never catch up.
      if (this.#isAlive(member)) needed = Math.min(needed, state === "snapshot" ? this.#trimmed : match);
    }
    return needed;
  }

  #isAlive(member: MemberId): boolean {
    // After a start every member counts as alive at first.
    return this.#host.nowTicks - (this.#heardTicks.get(member) ?? 0) <= this.#host.settings.aliveTicks;
  }

  #forgetOutsiders(): void {
    const inside = new Set(membersOf(this.#host.configuration));
    for (const member of this.#heardTicks.keys()) {
      if (inside.has(member)) continue;
      this.#heardTicks.delete(member);
      this.#others.delete(member);
    }
  }
}
