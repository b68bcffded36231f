/**
 * Finds the route to each other member. If two nodes cannot reach each other but a third reaches both, the third relays
 * their messages, so the layers above see a complete network (docs/design/peers.md#relays).
 *
 * On its beat, each node tells every other one directly which nodes it hears. A node can reach exactly
 * those that report hearing it. A frame takes at most one relay, so frames cannot loop.
 *
 * While nothing changes, any other message confirms the last report, and full reports are rare.
 *
 * In a large cluster, a node exchanges reports only with its near members. It sends to the others directly.
 */
import { type MemberId, membersMax } from "@quipu/consensus";
import type { Network } from "@quipu/core";
import type { Links } from "@quipu/protocol";

interface Heard {
  readonly links: Links;
  atTicks: number;
}

/** A change is reported this many times, because reports may be lost. Afterwards at most one in so many beats has a report. */
const reportsMin = 4;

export interface PeerRoutesOptions {
  readonly member: MemberId;
  readonly network: Pick<Network, "peers">;
  /** Sends directly, ignoring the routes. */
  readonly sendDirectly: (to: MemberId, links: Links) => void;
}

export class PeerRoutes {
  /** Members that exchange reports with this one; undefined if all do. */
  near: ReadonlySet<MemberId> | undefined;
  readonly #options: PeerRoutesOptions;
  /** The recent reports of other members; bounded by the peers of the network. */
  readonly #heard: Map<MemberId, Heard> = new Map();
  /** The relay for each member that cannot be reached directly. Empty in normal operation. */
  #relays: ReadonlyMap<MemberId, MemberId> = new Map();
  #nowTicks = 0;
  /** True if a report has changed or expired since this member made its own. */
  #hasChanged = false;
  /** The last report that this member sent. */
  #lastReport: Links = { type: "links", hears: [], reaches: [] };
  /** Number of times the latest change must still be reported. */
  #newsLeft = reportsMin;
  /** Counts down to the next report that is sent without a change. */
  #quiet = 0;
  /** Members that were sent a message since the last beat. */
  readonly #receivers: Set<MemberId> = new Set();

  constructor(options: PeerRoutesOptions) {
    this.#options = options;
  }

  /** Other members that can be reached, directly or through a relay, ascending. */
  peers(): readonly MemberId[] {
    const direct = this.#options.network.peers() as readonly MemberId[];
    if (this.#relays.size === 0) return direct;
    return [...new Set([...direct, ...this.#relays.keys()])].sort((left, right) => left - right);
  }

  /** Returns the relay for messages to `to`, or undefined if none is needed or none exists. */
  relayTo(to: MemberId): MemberId | undefined {
    return this.#relays.size === 0 ? undefined : this.#relays.get(to);
  }

  /** Returns the first hop of each known route to a near member: that member itself, and all that could relay. */
  nextHops(to: MemberId): readonly MemberId[] {
    return [...this.#heard].flatMap(([hop, { links }]) =>
      this.reaches(hop) && (hop === to || links.reaches.includes(to)) ? hop : [],
    );
  }

  /** True if `to` can be reached directly: it recently sent a report that lists this member. */
  reaches(to: MemberId): boolean {
    return this.#heard.get(to)?.links.hears.includes(this.#options.member) === true;
  }

  /** True if `from` may relay messages of `member`: it recently sent a report that lists `member`. */
  mayPassOn(from: MemberId, member: MemberId): boolean {
    return this.#heard.get(from)?.links.hears.includes(member) === true;
  }

  /**
   * True if a member, this one or another, has a direct link in both directions to every other one. Also true for a
   * member without a relay from which no report has arrived recently.
   */
  isLinkedWithAll(member: MemberId): boolean {
    const { member: self } = this.#options;
    if (this.#relays.has(member)) return false;
    const links = member === self ? this.#own() : this.#heard.get(member)?.links;
    if (links === undefined) return true;
    // In a large cluster no node knows the links of all pairs.
    if (this.near !== undefined) return links.hears.every((other) => links.reaches.includes(other));
    const all = new Set([self, ...[...this.#heard].flatMap(([other, heard]) => [other, ...heard.links.hears])]);
    all.delete(member);
    return [...all].every((other) => links.hears.includes(other) && links.reaches.includes(other));
  }

  /** Advances time by `count` ticks. A member that is silent for `silenceTicks` no longer counts as heard. */
  tick(silenceTicks: number, count: number): void {
    // What was heard since the last call may have come just now.
    if (count > 1)
      for (const heard of this.#heard.values()) if (heard.atTicks === this.#nowTicks) heard.atTicks += count - 1;
    this.#nowTicks += count;
    for (const [member, { atTicks }] of this.#heard) {
      if (this.#nowTicks - atTicks > silenceTicks) this.forget(member);
    }
    // A change does not wait for the beat.
    if (this.#hasChanged) this.beat();
  }

  /** Drops the report of a member that has fallen silent. `tick` alone may notice that a beat later. */
  forget(member: MemberId): void {
    if (this.#heard.delete(member)) this.#hasChanged = true;
  }

  /** Tells the near members which members this one hears, and chooses the relays. */
  beat(): void {
    this.#hasChanged = false;
    this.#reportLinks();
    this.#findRelays();
  }

  /** Records that this member sends a message to `to`. */
  sentTo(to: MemberId): void {
    this.#receivers.add(to);
  }

  /** Handles a message that arrived directly. It confirms that the last report of its sender is still valid. */
  heardFrom(from: MemberId): void {
    const heard = this.#heard.get(from);
    if (heard !== undefined) heard.atTicks = this.#nowTicks;
  }

  /** Stores a report. Only for reports that arrived directly. */
  onLinks(from: MemberId, links: Links): void {
    const known = this.#heard.get(from);
    this.#heard.set(from, { links, atTicks: this.#nowTicks });
    if (known !== undefined && isSame(known.links, links)) return;
    this.#hasChanged = true;
    // The sender has lost or regained this member. The next tick may be a whole beat away.
    if (known !== undefined && known.links.hears.includes(this.#options.member) !== this.reaches(from))
      this.#findRelays();
  }

  /**
   * Reports to all members after a change, and periodically without one; otherwise only to members that may have missed
   * the last report.
   */
  #reportLinks(): void {
    const links = this.#own();
    if (!isSame(links, this.#lastReport)) this.#newsLeft = reportsMin;
    this.#lastReport = links;
    const isForAll = this.#newsLeft > 0 || this.#quiet === 0;
    // A long report goes to many members, so it is repeated less often.
    this.#quiet = (isForAll ? Math.max(reportsMin, links.hears.length) : this.#quiet) - 1;
    this.#newsLeft = Math.max(0, this.#newsLeft - 1);
    for (const peer of this.#options.network.peers() as readonly MemberId[]) {
      if (!this.#isNear(peer)) continue;
      if (isForAll || !this.#receivers.has(peer) || !this.reaches(peer)) this.#options.sendDirectly(peer, links);
    }
    this.#receivers.clear();
  }

  #own(): Links {
    const hears = [...this.#heard.keys()].sort((left, right) => left - right).slice(0, membersMax);
    return { type: "links", hears, reaches: hears.filter((member) => this.reaches(member)) };
  }

  #isNear(member: MemberId): boolean {
    return this.near === undefined || this.near.has(member);
  }

  #findRelays(): void {
    const { member: self, network } = this.#options;
    const linked = this.near === undefined ? undefined : new Set(network.peers());
    const relays = new Map<MemberId, MemberId>();
    for (const [by, { links }] of this.#heard) {
      if (!links.hears.includes(self)) continue;
      for (const to of links.reaches) {
        if (to === self || this.reaches(to)) continue;
        // Distant members send no reports: a link is enough.
        if (!this.#isNear(to) && linked?.has(to) === true) continue;
        // Keep an existing relay, because frames on different routes can overtake each other.
        if (!relays.has(to) || this.#relays.get(to) === by) relays.set(to, by);
      }
    }
    this.#relays = relays;
  }
}

function isSame(left: Links, right: Links): boolean {
  return isSameList(left.hears, right.hears) && isSameList(left.reaches, right.reaches);
}

function isSameList(left: readonly MemberId[], right: readonly MemberId[]): boolean {
  return left.length === right.length && left.every((member, i) => member === right[i]);
}
