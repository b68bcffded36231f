/**
 * Distributed locks with fencing tokens.
 *
 *   await using lock = await client.lock("job:7", { waitMs: 10_000 });
 *   if (lock === null) return; // others have it
 *   await work(lock.signal);
 *   await client.counter("done").add(1n, { fence: lock });
 *
 * The lock is renewed automatically. Its signal aborts as soon as this process, by its own clock, can no longer be sure
 * that it holds the lock. That is before the server gives the lock to others.
 */
import { type Clock, QuipuError } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol";
import { checkRecord, checkText } from "./arguments.ts";
import { digitsOf, type Fence, sendAlone, sendChange } from "./commands.ts";
import type { Lanes } from "./lanes.ts";
import { invalidReply, type Operation, operation, readInteger, readResult } from "./operations.ts";
import { isTemporary } from "./reply-errors.ts";
import type { SlowRequests } from "./slow-requests.ts";

/// <reference lib="esnext.disposable" preserve="true" />

export interface LockOptions {
  /**
   * The lease: the time for which the lock stays taken if this process dies, in milliseconds. Default: 30,000. While
   * the process lives, the lock is renewed automatically.
   */
  readonly forMs?: number;
  /** The time to wait for the lock in a queue with others, in milliseconds. Default: 0. At most a day. */
  readonly waitMs?: number;
  /** The number of holders allowed at once, as in a semaphore. Default: 1. */
  readonly permits?: number;
  /** If true, any number of shared holders may have the lock at once, but never together with an exclusive holder. */
  readonly shared?: boolean;
  /** A name for the holder, which `Q.LOCKS` shows. */
  readonly owner?: string;
  /**
   * The time for which nobody else gets the lock after it was lost without a release, in milliseconds. Default: 1,000.
   */
  readonly delayMs?: number;
  /** Aborts the wait for the lock. */
  readonly signal?: AbortSignal;
}

const forMsDefault = 30_000;
/**
 * The share of the lease that the client does not rely on. Clocks run at slightly different speeds, and the application
 * needs a moment to stop.
 */
const marginShare = 0.1;
/** A lock is renewed after this share of its lease, so that several attempts are possible. */
const renewalShare = 1 / 3;
/** A failed renewal is retried after this share of the lease. */
const retryShare = 1 / 20;
/** The pause between two attempts to wait for a lock while no server answers. */
const outagePauseMs = 200;

/** A token that holds the lock or waits for it. Null if the request got neither the lock nor a place in the queue. */
type Taken = { readonly token: bigint; readonly isHeld: boolean } | null;

const lockCommand: Operation = operation("Q.LOCK", (reply) => {
  const [waiting] = Array.isArray(reply) ? (reply as readonly ReplyValue[]) : [];
  const token = readInteger(waiting ?? reply);
  if (reply === null) return { taken: null };
  return token === undefined ? invalidReply : { taken: { token, isHeld: waiting === undefined } };
});

const integerCommand = (name: string): Operation => operation(name, (reply) => readInteger(reply) ?? invalidReply);
const renewCommand: Operation = integerCommand("Q.RENEW");
const unlockCommand: Operation = integerCommand("Q.UNLOCK");
/** Q.AWAIT. Its result is 1 if the lock was granted, and 0 for a null reply. */
const awaitCommand: Operation = operation("Q.AWAIT", (reply) => readInteger(reply ?? 0) ?? invalidReply);

export interface LockPorts {
  readonly lanes: Lanes;
  readonly requests: SlowRequests;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** The client's locks that are being renewed. */
  readonly held: Set<Lock>;
}

/**
 * A lock that this process has acquired. It is renewed automatically until it is released or lost. Pass it as `fence`
 * to the changes that it protects.
 */
export class Lock implements AsyncDisposable, Fence {
  readonly name: string;
  /**
   * The fencing token, higher than that of every earlier holder. Other systems can refuse requests with lower tokens.
   */
  readonly token: bigint;
  readonly #ports: LockPorts;
  readonly #forMs: number;
  readonly #lost = new AbortController();
  /** The monotonic time until which this process certainly holds the lock. */
  #sureUntilMs = 0;
  #cancelEnd: () => void = () => undefined;
  #cancelRenewal: () => void = () => undefined;
  #isReleased = false;

  /** Use {@link Client.lock}. `sentAtMs` is the time at which the request that got the lease `forMs` was sent. */
  constructor(fence: Fence, ports: LockPorts, forMs: number, sentAtMs: number) {
    this.name = fence.name;
    this.token = fence.token;
    this.#ports = ports;
    this.#forMs = forMs;
    ports.held.add(this);
    this.#renewed(sentAtMs);
  }

  /** Aborts when the lock is lost, or can no longer be renewed in time. It does not abort after {@link release}. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /**
   * True if this process holds the lock, by its own clock. After a pause of the process, it turns false before
   * {@link signal} aborts.
   */
  get isHeld(): boolean {
    return !this.#isReleased && !this.signal.aborted && this.#ports.clock.monotonicMs() < this.#sureUntilMs;
  }

  /**
   * Releases the lock. Call it when the work is over, even if the lock was lost, so that others get it sooner. Resolves
   * to false if it was lost.
   */
  async release(): Promise<boolean> {
    this.#end();
    this.#ports.held.delete(this);
    this.#isReleased = true;
    return (await unlock(this.#ports, this)) === 1n;
  }

  /** Releases the lock. Never fails: a lock that cannot be released now expires with its lease. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#isReleased) return;
    const isLost = this.signal.aborted;
    const released = this.release().catch((error: unknown) => {
      if (!(error instanceof QuipuError)) throw error;
    });
    // If the lock was lost because no server answers, the release would take long too.
    if (!isLost) await released;
  }

  /** Marks the lock as lost. Called when the client is closed, because nothing renews the lock after that. */
  abandon(): void {
    this.#lose(new QuipuError("CONNECTION_LOST", `the client was closed, so the lock ${this.name} ends soon`));
  }

  #renewed(sentAtMs: number): void {
    const { clock } = this.#ports;
    this.#end();
    this.#sureUntilMs = sentAtMs + this.#forMs * (1 - marginShare);
    const leftMs = Math.max(0, this.#sureUntilMs - clock.monotonicMs());
    this.#cancelEnd = clock.setTimer(leftMs, () =>
      this.#lose(
        new QuipuError("FENCED", `the lock ${this.name} could not be renewed in time; others may get it soon`),
      ),
    );
    this.#renewAfter(this.#forMs * renewalShare);
  }

  #renewAfter(delayMs: number): void {
    this.#cancelRenewal = this.#ports.clock.setTimer(delayMs, () => void this.#renew());
  }

  async #renew(): Promise<void> {
    const sentAtMs = this.#ports.clock.monotonicMs();
    try {
      await renew(this.#ports, this, this.#forMs);
      if (!this.#isOver) this.#renewed(sentAtMs);
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      if (this.#isOver) return;
      if (error.code === "FENCED") this.#lose(error);
      else this.#renewAfter(this.#forMs * retryShare);
    }
  }

  get #isOver(): boolean {
    return this.#isReleased || this.signal.aborted;
  }

  #lose(why: QuipuError): void {
    this.#end();
    this.#ports.held.delete(this);
    this.#lost.abort(why);
  }

  #end(): void {
    this.#cancelEnd();
    this.#cancelRenewal();
  }
}

/** Renews the lease. Sending the request twice is harmless. */
async function renew({ lanes }: LockPorts, { name, token }: Fence, forMs: number): Promise<void> {
  await sendAlone(lanes, renewCommand, name, ["Q.RENEW", name, token.toString(), digitsOf(forMs)]);
}

function unlock({ lanes }: LockPorts, { name, token }: Fence): Promise<bigint> {
  return sendChange(lanes, unlockCommand, ["Q.UNLOCK", name, token.toString()], {});
}

/** Acquires a lock. Resolves to null if others hold it and it does not become free in time. */
export async function takeLock(ports: LockPorts, name: string, options: LockOptions): Promise<Lock | null> {
  checkRecord(options);
  const { signal } = options;
  const [forMs, waitMs] = [Number(digitsOf(options.forMs ?? forMsDefault)), Number(options.waitMs ?? 0)];
  const { clock, lanes } = ports;
  checkText(name, "the name of a lock");
  signal?.throwIfAborted();
  const sentAtMs = clock.monotonicMs();
  const words = ["Q.LOCK", name, digitsOf(forMs), ...optionWords(options)] as const;
  const { taken } = await sendChange<{ readonly taken: Taken }>(lanes, lockCommand, words, {});
  if (taken === null) return null;
  const fence = { name, token: taken.token };
  if (taken.isHeld) return new Lock(fence, ports, forMs, sentAtMs);
  const isHeld = await untilAborted(signal, awaitPlace(ports, fence, sentAtMs + waitMs), () => {
    // If this fails, the place in the wait queue expires soon anyway.
    unlock(ports, fence).catch(() => undefined);
  });
  if (!isHeld) return null;
  // It is unknown when the server granted the lock, so renew it to start a known lease.
  const renewedAtMs = clock.monotonicMs();
  try {
    await renew(ports, fence, forMs);
  } catch (error) {
    if (error instanceof QuipuError && error.code === "FENCED") return null;
    throw error;
  }
  return new Lock(fence, ports, forMs, renewedAtMs);
}

function optionWords({ waitMs = 0, permits, shared = false, owner, delayMs }: LockOptions): readonly string[] {
  if (owner !== undefined) checkText(owner, "the owner of a lock");
  return [
    ...(waitMs > 0 ? ["WAIT", digitsOf(waitMs)] : []),
    ...(permits === undefined ? [] : ["PERMITS", digitsOf(permits)]),
    ...(shared ? ["SHARED"] : []),
    ...(owner === undefined ? [] : ["OWNER", owner]),
    ...(delayMs === undefined ? [] : ["DELAY", digitsOf(delayMs)]),
  ];
}

/**
 * Waits until the token gets the lock. Its place in the wait queue already exists, so the request can be retried on any
 * server.
 */
async function awaitPlace({ requests, clock }: LockPorts, { name, token }: Fence, untilMs: number): Promise<boolean> {
  for (;;) {
    try {
      const result = readResult(awaitCommand, await requests.send(["Q.AWAIT", name, token.toString()]));
      if (!(result instanceof QuipuError)) return result === 1n;
      throw result;
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      const mayRepeat = isTemporary(error.code) || error.code === "CONNECTION_LOST";
      if (!mayRepeat || requests.isClosed || clock.monotonicMs() > untilMs) throw error;
      await new Promise<void>((resolve) => void clock.setTimer(outagePauseMs, resolve));
    }
  }
}

/** Settles like `work`. If the signal aborts first, calls `abandon` and rejects with the signal's reason. */
function untilAborted<Result>(
  signal: AbortSignal | undefined,
  work: Promise<Result>,
  abandon: () => void,
): Promise<Result> {
  if (signal === undefined) return work;
  return new Promise((resolve, reject) => {
    const aborted = (): void => {
      abandon();
      reject(signal.reason as Error);
    };
    signal.addEventListener("abort", aborted, { once: true });
    const end = (): void => signal.removeEventListener("abort", aborted);
    work.finally(end).then(resolve, reject);
    if (signal.aborted) aborted();
  });
}

// Leader election: one process at a time does a job, and another one continues when it fails.

export interface LeadOptions extends Pick<LockOptions, "forMs" | "owner" | "delayMs"> {
  /** Ends the candidacy. It does not interrupt running work, so pass this signal to the work too. */
  readonly signal?: AbortSignal;
}

/** The longest wait for the lock in one request. After it, the candidate asks again. */
const waitMs = 3_600_000;

/**
 * Runs `work` when this process becomes the leader. If the lock is lost, waits for `work` to end and becomes a
 * candidate again. Otherwise resolves to the result of `work`, or to undefined if `signal` aborts first.
 */
export async function lead<Result>(
  lock: (options: LockOptions) => Promise<Lock | null>,
  work: (leadership: Lock) => Promise<Result>,
  options: LeadOptions,
): Promise<Result | undefined> {
  checkRecord(options);
  const { signal } = options;
  while (signal?.aborted !== true) {
    const leadership = await lock({ ...options, waitMs }).catch((error: unknown) => {
      if (signal?.aborted === true) return null;
      throw error;
    });
    if (leadership === null) continue;
    try {
      const result = await work(leadership);
      if (!leadership.signal.aborted) return result;
    } catch (error) {
      // If the work failed after the lock was lost, ignore the error: the next leader does the work.
      if (!leadership.signal.aborted) throw error;
    } finally {
      await leadership[Symbol.asyncDispose]();
    }
  }
  return undefined;
}
