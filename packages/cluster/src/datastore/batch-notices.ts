/**
 * Passes the batches that this node has written on to the shard's other replicas. A replica of a busy shard that has
 * neither written nor read lately gets several at once, so that it does not wake for each.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { ServiceBatch } from "@quipu/protocol";
import type { ShardLink } from "@quipu/shard";

/** The longest delay of a batch. A shard is busy if two batches come within half of it. */
const delayMs = 10;
/** A replica gets each batch at once for this long after its last request. */
export const activeMs = 1_000;
/** A larger batch costs more than the wake-up for it. */
const heldBytesMax = 16 * 1024;

export class BatchNotices {
  readonly #link: Pick<ShardLink, "peers" | "send">;
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  /** The time of the last request of each node. */
  readonly #heardMs: Map<number, number> = new Map();
  /** The batches that some replicas lack, in order, and those replicas. */
  #held: ServiceBatch[] = [];
  #lacking: readonly MemberId[] = [];
  #writtenMs = -Infinity;
  #cancelTimer: (() => void) | undefined;

  constructor(link: Pick<ShardLink, "peers" | "send">, clock: Pick<Clock, "setTimer" | "monotonicMs">) {
    this.#link = link;
    this.#clock = clock;
  }

  written(batch: ServiceBatch, mayWait: boolean): void {
    const nowMs = this.#clock.monotonicMs();
    const peers = this.#link.peers();
    if (!mayWait || batch.batch.length > heldBytesMax) this.#flush();
    else if (this.#held.length === 0 && nowMs - this.#writtenMs < delayMs / 2)
      this.#lacking = peers.filter((peer) => nowMs - (this.#heardMs.get(nodeOf(peer)) ?? -Infinity) > activeMs);
    this.#writtenMs = nowMs;
    for (const peer of peers) if (!this.#lacking.includes(peer)) this.#link.send(peer, batch);
    if (this.#lacking.length === 0) return;
    this.#held.push(batch);
    this.#cancelTimer ??= this.#clock.setTimer(delayMs, () => this.#flush());
  }

  /** Called with each request of a replica. */
  heard(peer: MemberId): void {
    this.#heardMs.set(nodeOf(peer), this.#clock.monotonicMs());
    if (this.#lacking.includes(peer)) this.#flush();
  }

  #flush(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    for (const peer of this.#lacking) for (const batch of this.#held) this.#link.send(peer, batch);
    this.#held = [];
    this.#lacking = [];
  }
}
