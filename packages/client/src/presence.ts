/**
 * Presence: a counter that exists as long as this process, to show which users or workers are online. Chubby calls it
 * an ephemeral file (Burrows, OSDI 2006, section 2.3).
 *
 *   await using online = await client.presence("online:anna");
 *
 * A lock of the same name marks the counter's owner, so that a process that was paused for long can neither keep nor
 * delete its successor's counter.
 */
/// <reference lib="esnext.disposable" preserve="true" />
import { type Clock, QuipuError } from "@quipu/core";
import type { Counter } from "./counter.ts";
import { countDown } from "./deadline.ts";
import { ignoreFailure } from "./failures.ts";
import { type Lock, type LockOptions, type LockPorts, takeLock } from "./lock.ts";

export interface PresenceOptions extends Pick<LockOptions, "owner" | "signal" | "timeoutMs"> {
  /** The value of the counter. Default: 1. */
  readonly value?: bigint | number;
  /** How long the counter remains if this process dies, in milliseconds. Default: 30,000. */
  readonly forMs?: number;
  /** How long to wait while another process owns the counter, in milliseconds. Default: 0. */
  readonly waitMs?: number;
}

const forMsDefault = 30_000;
/** The counter's expiry is renewed after this share of `forMs`, so that several attempts are possible. */
const renewalShare = 1 / 3;

/** A counter that exists as long as this process renews it. Created by {@link Client.presence}. */
export class Presence implements AsyncDisposable {
  readonly key: string;
  readonly #counter: Counter;
  readonly #lock: Lock;
  readonly #forMs: number;
  readonly #clock: Pick<Clock, "setTimer">;
  #cancelRenewal: () => void = () => undefined;

  /** Use {@link Client.presence}. */
  constructor(counter: Counter, lock: Lock, forMs: number, clock: Pick<Clock, "setTimer">) {
    this.key = counter.key;
    this.#counter = counter;
    this.#lock = lock;
    this.#forMs = forMs;
    this.#clock = clock;
    this.#renewLater();
  }

  /**
   * Aborts if no server could be reached for too long, so that the counter may be gone or belong to another process.
   */
  get signal(): AbortSignal {
    return this.#lock.signal;
  }

  /** Deletes the counter. If that fails, the counter expires after `forMs`. */
  async release(): Promise<void> {
    this.#cancelRenewal();
    if (!this.signal.aborted) await this.#counter.delete({ fence: this.#lock }).catch(ignoreFailure);
    await this.#lock[Symbol.asyncDispose]();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.release();
  }

  #renewLater(): void {
    this.#cancelRenewal = this.#clock.setTimer(this.#forMs * renewalShare, () => {
      if (!this.#lock.isHeld) return;
      this.#renewLater();
      // Ignore a failure, because the next renewal follows soon.
      void this.#counter.expire({ expiresInMs: this.#forMs, fence: this.#lock }).catch(ignoreFailure);
    });
  }
}

/** Creates a presence. Resolves to null if another process owns the counter. */
export async function makePresence(
  counter: Counter,
  ports: LockPorts,
  { value = 1, forMs = forMsDefault, ...options }: PresenceOptions,
): Promise<Presence | null> {
  const { clock, lanes } = ports;
  const { signal, timeoutMs } = options;
  const limit = countDown(clock, { ...(signal && { signal }), ...(timeoutMs !== undefined && { timeoutMs }) });
  const lock = await takeLock(ports, counter.key, { ...options, forMs });
  if (lock === null) return null;
  try {
    await counter.set(value, { expiresInMs: forMs, fence: lock, ...limit() });
  } catch (error) {
    const isSet = error instanceof QuipuError && error.outcome === "unknown";
    lanes.unfinished.forget(isSet ? new Presence(counter, lock, forMs, clock).release() : lock.release());
    throw error;
  }
  return new Presence(counter, lock, Number(forMs), clock);
}
