/**
 * Feeds a replica with the deliveries of its log, and holds them back while the replica cannot apply.
 *
 *     waiting ◄──────► flowing ◄──────► paused          any state ──► closed
 *     keeps the                         drops them, and
 *     deliveries                        reads the log again
 */
import { type Clock, invariant, type Lsn, sleep } from "@quipu/core";
import type { LogDelivery, Subscription, VirtualLog } from "@quipu/log";

/** Enough for the records that arrive during a usual read. A delivery may have some megabytes. */
const waitingDeliveriesMax = 8;

type State =
  | { readonly type: "flowing" | "paused" | "closed" }
  | { readonly type: "waiting"; readonly deliveries: LogDelivery[]; readonly diskSinceMs: number | undefined };

export interface LogFeedOptions {
  readonly log: Pick<VirtualLog, "read">;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Returns the first position that is not applied. */
  readonly nextPosition: () => Lsn;
  /** Applies a delivery. It may make the feed wait or pause before the rest. */
  readonly take: (delivery: LogDelivery) => void;
}

export class LogFeed {
  /** The last position that the log has delivered. The applied position may be lower, for example during a split. */
  deliveredUpTo = 0;
  readonly #options: LogFeedOptions;
  #state: State = { type: "flowing" };
  #subscription: Subscription | undefined;

  constructor(options: LogFeedOptions) {
    this.#options = options;
  }

  /** True if deliveries are dropped. */
  get isDropping(): boolean {
    return this.#state.type === "paused" || this.#state.type === "closed";
  }

  /** The time for which the next record has been waiting for blocks from the disk, or 0 if it does not. */
  get readingMs(): number {
    const sinceMs = this.#state.type === "waiting" ? this.#state.diskSinceMs : undefined;
    return sinceMs === undefined ? 0 : this.#options.clock.monotonicMs() - sinceMs;
  }

  /** Subscribes to the log from the next position on. */
  read(): void {
    this.#subscription = this.#options.log.read(this.#options.nextPosition(), (delivery) => {
      if (delivery.type === "records") this.deliveredUpTo = delivery.first + delivery.records.length - 1;
      this.#offer(delivery);
    });
  }

  /** Offers `rest` again, and the deliveries that follow it, when `reading` has resolved. */
  waitForDisk(reading: Promise<unknown>, rest: LogDelivery): void {
    this.#wait(reading, rest, this.#options.clock.monotonicMs());
  }

  /** Offers `rest` again in a later turn. Until then it reads no more, so that the log does not pile up in memory. */
  waitForTurn(rest: LogDelivery): void {
    this.unsubscribe();
    this.#wait(sleep(this.#options.clock, 1), rest, undefined);
  }

  /** Drops all deliveries until {@link LogFeed.resume}. */
  pause(): void {
    if (this.#state.type === "closed") return;
    invariant(this.#state.type === "flowing", `a feed that is ${this.#state.type} is paused`);
    this.#state = { type: "paused" };
  }

  resume(): void {
    if (this.#state.type === "closed") return;
    invariant(this.#state.type === "paused", `a feed that is ${this.#state.type} is resumed`);
    this.#state = { type: "flowing" };
    this.#readAgain();
  }

  /** Leaves the log alone until the end of the pause or wait. */
  unsubscribe(): void {
    this.#subscription?.close();
    this.#subscription = undefined;
  }

  close(): void {
    this.#state = { type: "closed" };
    this.unsubscribe();
  }

  #offer(delivery: LogDelivery): void {
    const state = this.#state;
    if (state.type === "flowing") this.#options.take(delivery);
    // If the wait takes long, the log has to deliver the later ones again.
    else if (state.type === "waiting" && state.deliveries.push(delivery) >= waitingDeliveriesMax) this.unsubscribe();
  }

  #wait(until: Promise<unknown>, rest: LogDelivery, diskSinceMs: number | undefined): void {
    invariant(this.#state.type === "flowing", `a feed that is ${this.#state.type} waits`);
    const waiting: State = { type: "waiting", deliveries: [rest], diskSinceMs };
    this.#state = waiting;
    void until.then(() => {
      if (this.#state !== waiting) return;
      this.#state = { type: "flowing" };
      for (const delivery of waiting.deliveries) this.#offer(delivery);
      if (this.#subscription === undefined && this.#state.type === "flowing") this.#readAgain();
    });
  }

  #readAgain(): void {
    this.unsubscribe();
    // If those are trimmed by now, a snapshot need not reach their end. An idle shard in a datastore has none that does.
    this.deliveredUpTo = this.#options.nextPosition() - 1;
    this.read();
  }
}
