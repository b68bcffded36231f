/**
 * What the wall clocks of a cluster's voters show. Each node tells the others once a second, beside the log, whether it writes or
 * not. So log time can follow the clocks of most voters, and a minority of wrong ones does not move it (decision 0025).
 */
import { type Configuration, isVoter, type MemberId, membersOf } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { PeerHub } from "@quipu/log";
import type { VotersClocks } from "@quipu/shard";

export interface WallClocksOptions {
  readonly hub: Pick<PeerHub, "member" | "near" | "send" | "handle">;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs" | "setTimer">;
  /** Who belongs to the cluster; undefined: not known. */
  readonly cluster: () => Configuration | undefined;
  /** Once a second: the time to look at the clocks, also where nobody asks for log time. */
  readonly onTold: () => void;
}

const tellMs = 1_000;
/** A clock counts as heard until five messages in a row were lost. */
const heardMsMax = 5_000;

export class WallClocks implements VotersClocks {
  readonly #options: WallClocksOptions;
  /** Wall clocks less our monotonic one, and when they were heard: of members that the network lets speak. */
  readonly #heard: Map<MemberId, { readonly offsetMs: number; readonly atMs: number }> = new Map();
  /** As of the last second. */
  #voters: readonly MemberId[] = [];
  #cancelTimer: (() => void) | undefined;

  constructor(options: WallClocksOptions) {
    this.#options = options;
    const { hub, clock } = options;
    hub.handle("wallTime", (from, { wallMs }) => {
      const atMs = clock.monotonicMs();
      this.#heard.set(from, { offsetMs: wallMs - atMs, atMs });
    });
    this.#tell();
  }

  close(): void {
    this.#cancelTimer?.();
  }

  /**
   * A voter that is not heard counts as content with log time as it is. So log time goes on or back only as far as the clocks
   * of more than half of all voters say: of two nodes both, of five three.
   */
  medianOffsetMs(presentMs: number, ownMs: number): number {
    const { member } = this.#options.hub;
    const offsets = this.#voters
      .map((voter) => (voter === member ? ownMs : (this.#heard.get(voter)?.offsetMs ?? presentMs)))
      .sort((left, right) => left - right);
    if (offsets.length === 0) return presentMs;
    const lower = offsets[(offsets.length - 1) >>> 1] as number;
    const upper = offsets[offsets.length >>> 1] as number;
    return Math.min(Math.max(presentMs, lower), upper);
  }

  #tell(): void {
    const { hub, clock, cluster, onTold } = this.#options;
    const wallMs = Math.max(0, Math.floor(clock.wallMs()));
    for (const peer of hub.near()) hub.send(peer, { type: "wallTime", wallMs });
    for (const [member, { atMs }] of this.#heard) {
      if (clock.monotonicMs() - atMs > heardMsMax) this.#heard.delete(member);
    }
    const configuration = cluster();
    this.#voters =
      configuration === undefined ? [] : membersOf(configuration).filter((member) => isVoter(configuration, member));
    onTold();
    this.#cancelTimer = clock.setTimer(tellMs, () => this.#tell());
  }
}
