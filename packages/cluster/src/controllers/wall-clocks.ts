/**
 * Tracks the wall clocks of a cluster's voters. Each node sends its time once a second to the nodes that
 * share a group with it, outside the log. Log time, by which keys expire, can then follow the majority of clocks, and a minority of wrong clocks does not
 * move it (docs/design/state-machine.md#clocks).
 */
import { type Configuration, isVoter, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { PeerHub } from "@quipu/log";
import type { VotersClocks } from "@quipu/shard";
import { clocksAgreeMsMax } from "@quipu/state";

export interface WallClocksOptions {
  readonly hub: Pick<PeerHub, "member" | "near" | "send" | "handle">;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs" | "setTimer">;
  /** Returns the members of the cluster, or undefined if they are not known. */
  readonly cluster: () => Configuration | undefined;
  /** Returns the wall clock of the datastore minus our monotonic clock, if that is known. It counts as a voter. */
  readonly datastoreOffsetMs?: (() => number | undefined) | undefined;
  /** Called once a second, so that the clocks are checked even if no request needs log time. */
  readonly onRound: () => void;
}

const roundMs = 1_000;
/** The time for which a clock reading stays valid: until five consecutive messages are lost. */
const heardMsMax = 5_000;
/** The number of rounds after the start for which a new log waits for the clocks that it lacks. */
const roundsWaitedMax = 2;

export class WallClocks implements VotersClocks {
  readonly #options: WallClocksOptions;
  /**
   * For each connected member: its wall clock minus our monotonic clock, and the time of that reading.
   */
  readonly #heard: Map<MemberId, { readonly offsetMs: number; readonly atMs: number }> = new Map();
  /** The cluster's voters, updated once a second. */
  #voters: readonly MemberId[] = [];
  #cancelTimer: (() => void) | undefined;
  #rounds = 0;
  /** The callers of {@link WallClocks.ofOthers} that still wait. */
  readonly #waiting: ((clocks: ReadonlyMap<number, number>) => void)[] = [];

  constructor(options: WallClocksOptions) {
    this.#options = options;
    const { hub, clock } = options;
    hub.handle("wallTime", (from, { wallMs }) => {
      const [atMs, isNew] = [clock.monotonicMs(), !this.#heard.has(from)];
      this.#heard.set(from, { offsetMs: wallMs - atMs, atMs });
      // A node that has just started need not wait for our next round.
      if (isNew) this.#send([from]);
      this.#answerWaiting();
    });
    this.#broadcast();
  }

  close(): void {
    this.#cancelTimer?.();
    this.#rounds = Infinity;
    this.#answerWaiting();
  }

  ofOthers(): Promise<ReadonlyMap<number, number>> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
      this.#answerWaiting();
    });
  }

  #answerWaiting(): void {
    if (this.#waiting.length === 0) return;
    const { hub, clock } = this.#options;
    this.#readVoters();
    const ownMs = clock.wallMs() - clock.monotonicMs();
    const others = this.#voters.filter((voter) => voter !== hub.member);
    const heard = [...this.#heard].filter(([member]) => others.includes(member));
    if (heard.length < others.length && !this.agreeOn(ownMs) && this.#rounds <= roundsWaitedMax) return;
    const clocks = new Map(heard.map(([member, { offsetMs }]) => [nodeOf(member), offsetMs]));
    for (const resolve of this.#waiting.splice(0)) resolve(clocks);
  }

  /**
   * Returns the median clock offset of the voters. A silent voter counts as agreeing with the current offset,
   * `currentOffsetMs`. So log time moves only as far as more than half of all voters say: both of two, or three of five.
   */
  medianOffsetMs(currentOffsetMs: number, ownOffsetMs: number): number {
    const { member } = this.#options.hub;
    const offsets = this.#voters
      .map((voter) => (voter === member ? ownOffsetMs : (this.#heard.get(voter)?.offsetMs ?? currentOffsetMs)))
      .concat(this.#options.datastoreOffsetMs?.() ?? [])
      .sort((left, right) => left - right);
    if (offsets.length === 0) return currentOffsetMs;
    const lower = offsets[(offsets.length - 1) >>> 1] as number;
    const upper = offsets[offsets.length >>> 1] as number;
    return Math.min(Math.max(currentOffsetMs, lower), upper);
  }

  agreeOn(ownOffsetMs: number): boolean {
    const { member } = this.#options.hub;
    const agrees = (shownMs: number): boolean => Math.abs(shownMs - ownOffsetMs) <= clocksAgreeMsMax;
    const shown = this.#voters.flatMap((voter) =>
      voter === member ? ownOffsetMs : (this.#heard.get(voter)?.offsetMs ?? []),
    );
    const agreeing = shown.filter(agrees).length;
    // The datastore may run on our machine, and so have the same wrong clock.
    if (shown.length - agreeing > this.#voters.length / 2) return false;
    // After the loss of all nodes, most voters are dead, and only the datastore can tell how long that has lasted.
    return agrees(this.#options.datastoreOffsetMs?.() ?? Infinity) || agreeing > Math.max(1, this.#voters.length / 2);
  }

  #broadcast(): void {
    const { hub, clock, onRound } = this.#options;
    this.#send(hub.near());
    for (const [member, { atMs }] of this.#heard) {
      if (clock.monotonicMs() - atMs > heardMsMax) this.#heard.delete(member);
    }
    this.#readVoters();
    this.#rounds++;
    this.#answerWaiting();
    onRound();
    this.#cancelTimer = clock.setTimer(roundMs, () => this.#broadcast(), "periodic");
  }

  #send(peers: readonly MemberId[]): void {
    const { hub, clock } = this.#options;
    const wallMs = Math.max(0, Math.floor(clock.wallMs()));
    for (const peer of peers) hub.send(peer, { type: "wallTime", wallMs });
  }

  #readVoters(): void {
    const configuration = this.#options.cluster();
    this.#voters =
      configuration === undefined ? [] : membersOf(configuration).filter((member) => isVoter(configuration, member));
  }
}
