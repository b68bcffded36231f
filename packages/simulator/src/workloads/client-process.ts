/** The ports of a client whose process can be paused, and whose clocks can be wrong. */
import type { Clock, Random, Stage } from "@quipu/core";
import type { ConnectSocket } from "quipudb-client/internal";
import { SimulatedClock, WallClock } from "../clock.ts";
import type { Scheduler } from "../scheduler.ts";

/** A client's clocks are up to this many parts of 100 slow or fast. */
const driftMax = 5;

export class ClientProcess implements Clock {
  readonly #wall: WallClock;
  readonly #clock: SimulatedClock;
  readonly #connectSocket: ConnectSocket;
  /** What has become due during a pause. */
  #pause: { readonly sinceMs: number; readonly due: (() => void)[] } | undefined = undefined;
  #lostMs = 0;

  constructor(scheduler: Scheduler, random: Random, connectSocket: ConnectSocket) {
    const rate = 1 + (random.below(2 * driftMax + 1) - driftMax) / 100;
    this.#wall = new WallClock(scheduler, rate);
    this.#clock = new SimulatedClock(scheduler, this.#wall, { alive: true }, random, rate);
    this.#connectSocket = connectSocket;
  }

  pause(): void {
    this.#pause = { sinceMs: this.#clock.monotonicMs(), due: [] };
  }

  /**
   * `first` runs before any timer. In a suspended machine the monotonic clock stands still, and a wall clock may have been set
   * back. One of the two always shows the pause.
   */
  resume(blind: "monotonic" | "wall" | undefined, first: () => void): void {
    const { sinceMs, due } = this.#pause ?? { sinceMs: this.#clock.monotonicMs(), due: [] };
    if (blind === "monotonic") this.#lostMs += this.#clock.monotonicMs() - sinceMs;
    if (blind === "wall") this.#wall.jump(-3_600_000);
    first();
    this.#pause = undefined;
    for (const action of due) action();
  }

  #run(action: () => void): void {
    if (this.#pause === undefined) action();
    else this.#pause.due.push(action);
  }

  readonly connectSocket: ConnectSocket = (endpoint, events) =>
    this.#connectSocket(endpoint, {
      opened: () => this.#run(() => events.opened()),
      received: (bytes) => this.#run(() => events.received(bytes)),
      closed: (error) => this.#run(() => events.closed(error)),
    });

  monotonicMs(): number {
    return this.#clock.monotonicMs() - this.#lostMs;
  }

  wallMs(): number {
    return this.#clock.wallMs();
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    let isCanceled = false;
    const cancel = this.#clock.setTimer(delayMs, () => this.#run(() => isCanceled || callback()));
    return () => {
      isCanceled = true;
      cancel();
    };
  }

  endOfTurn(callback: () => void, stage?: Stage): void {
    this.#clock.endOfTurn(() => this.#run(callback), stage);
  }
}
