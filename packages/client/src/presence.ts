/**
 * A counter that lives as long as this process: who is online, which workers there are. Chubby calls it an ephemeral file (Burrows, OSDI 2006,
 * section 2.3).
 *
 *   await using online = await client.presence("online:anna");
 *
 * A lock of the same name says whose counter it is, so that a process that was paused for long can neither keep nor delete that of its successor.
 */
/// <reference lib="esnext.disposable" preserve="true" />
import { type Clock, QuipuError } from "@quipu/core";
import type { Counter } from "./counter.ts";
import type { Lock, LockOptions } from "./lock.ts";

export interface PresenceOptions extends Pick<LockOptions, "owner" | "signal"> {
  /** Default: 1. */
  readonly value?: bigint | number;
  /** How long the counter stays if this process dies, in milliseconds. Default: 30,000. */
  readonly forMs?: number;
  /** How long to wait while another process has the counter. Default: not at all. */
  readonly waitMs?: number;
}

const forMsDefault = 30_000;
/** Renewed after this share of its time, so that several attempts are possible. */
const renewalShare = 1 / 3;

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

  /** Aborts when the counter may be gone, or another process's: no server could be reached for too long. */
  get signal(): AbortSignal {
    return this.#lock.signal;
  }

  /** Deletes the counter. If that fails, it is gone when its time is over. */
  async end(): Promise<void> {
    this.#cancelRenewal();
    if (!this.signal.aborted) await this.#unlessFailed(this.#counter.delete({ fence: this.#lock }));
    await this.#lock[Symbol.asyncDispose]();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.end();
  }

  #renewLater(): void {
    this.#cancelRenewal = this.#clock.setTimer(this.#forMs * renewalShare, () => {
      if (!this.#lock.isHeld) return;
      this.#renewLater();
      // The next one follows soon.
      void this.#unlessFailed(this.#counter.expire({ expiresInMs: this.#forMs, fence: this.#lock }));
    });
  }

  async #unlessFailed(request: Promise<unknown>): Promise<void> {
    await request.catch((error: unknown) => {
      if (!(error instanceof QuipuError)) throw error;
    });
  }
}

/** Resolves to null if another process has it. */
export async function makePresence(
  counter: Counter,
  takeLock: (options: LockOptions) => Promise<Lock | null>,
  clock: Pick<Clock, "setTimer">,
  { value = 1, forMs = forMsDefault, ...options }: PresenceOptions,
): Promise<Presence | null> {
  const lock = await takeLock({ ...options, forMs });
  if (lock === null) return null;
  try {
    await counter.set(value, { expiresInMs: forMs, fence: lock });
  } catch (error) {
    await lock[Symbol.asyncDispose]();
    throw error;
  }
  return new Presence(counter, lock, Number(forMs), clock);
}
