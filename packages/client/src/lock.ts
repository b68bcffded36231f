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
import { checkOptions, type Clock, QuipuError, sleep } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol/resp";
import { checkText } from "./arguments.ts";
import { digitsOf, type Fence, sendAlone, sendChange } from "./commands.ts";
import {
  type CallOptions,
  callOptions,
  checkLimit,
  endingError,
  type Limit,
  patiently,
  watchLimit,
} from "./deadline.ts";
import { ignoreFailure } from "./failures.ts";
import type { Lanes } from "./lanes.ts";
import { invalidReply, type Operation, operation, readInteger } from "./operations.ts";
import { isOutage } from "./reply-errors.ts";
import { outagePauseMs, type SlowRequests } from "./slow-requests.ts";

/// <reference lib="esnext.disposable" preserve="true" />

export interface LockOptions {
  /**
   * How long the lock stays held if this process dies, in milliseconds. Default: 30,000. While the process lives, the
   * lease is renewed automatically.
   */
  readonly forMs?: number;
  /** How long to queue for the lock, in milliseconds. Default: 0. At most a day. */
  readonly waitMs?: number;
  /** The number of holders allowed at once, as in a semaphore. Default: 1. */
  readonly permits?: number;
  /** If true, any number of shared holders may have the lock at once, but never together with an exclusive holder. */
  readonly shared?: boolean;
  /** A name for the holder, which `Q.LOCKS` shows. */
  readonly owner?: string;
  /** How long the lock stays unavailable if it expires without being released, in milliseconds. Default: 1,000. */
  readonly delayMs?: number;
  /** Aborts the wait for the lock. The call then rejects with the signal's reason. */
  readonly signal?: AbortSignal;
  /** The deadline of the whole call in milliseconds. Unlike at the end of `waitMs`, the call then rejects. */
  readonly timeoutMs?: number;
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
/** The time after `waitMs` in which the answer of the server may still arrive. */
const answerMs = 1_000;
const waitIsOver = Symbol("the wait timed out");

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
   * to false if it was lost. If the call times out or is canceled, the release goes on in the background.
   */
  async release(options: CallOptions = {}): Promise<boolean> {
    checkOptions(options, callOptions);
    const { lanes } = this.#ports;
    const { timeoutMs = lanes.requestTimeoutMs } = options;
    checkLimit(options);
    this.#end();
    this.#ports.held.delete(this);
    this.#isReleased = true;
    return (await lanes.unfinished.finish(() => unlock(this.#ports, this), { ...options, timeoutMs })) === 1n;
  }

  /** Releases the lock. Never fails: a lock that cannot be released now expires with its lease. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#isReleased) return;
    const isLost = this.signal.aborted;
    const released = this.release().catch(ignoreFailure);
    // If the lock was lost because no server answers, the release would take long too.
    if (!isLost) await released;
  }

  /** @internal Marks the lock as lost. Called when the client is closed, because nothing renews the lock after that. */
  abandon(): void {
    this.#lose(new QuipuError("CONNECTION_LOST", `the client was closed, so the lock ${this.name} will expire soon`));
  }

  #renewed(sentAtMs: number): void {
    const { clock } = this.#ports;
    this.#end();
    this.#sureUntilMs = sentAtMs + this.#forMs * (1 - marginShare);
    const leftMs = Math.max(0, this.#sureUntilMs - clock.monotonicMs());
    this.#cancelEnd = clock.setTimer(leftMs, () =>
      this.#lose(
        new QuipuError(
          "FENCED",
          `the lock ${this.name} could not be renewed in time; another client may acquire it soon`,
        ),
      ),
    );
    // A late reply must not leave the next renewal less time.
    this.#renewAfter(Math.max(0, sentAtMs + this.#forMs * renewalShare - clock.monotonicMs()));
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
  return sendChange(lanes, unlockCommand, ["Q.UNLOCK", name, token.toString()], patiently);
}

/** Acquires a lock. Resolves to null if others hold it and it does not become free in time. */
export async function takeLock(ports: LockPorts, name: string, options: LockOptions): Promise<Lock | null> {
  checkOptions(options, {
    forMs: true,
    waitMs: true,
    permits: true,
    shared: true,
    owner: true,
    delayMs: true,
    ...callOptions,
  });
  checkText(name, "a lock name");
  checkLimit(options);
  const { signal } = options;
  signal?.throwIfAborted();
  const waitMs = Number(digitsOf(options.waitMs ?? 0));
  const ended = new AbortController();
  const progress: Progress = { isQueued: false, error: undefined };
  const timeOut = (): void => {
    const why = ports.lanes.trouble()?.message ?? progress.error?.message;
    const text = `no server replied to the request for the lock ${name} within its waitMs of ${waitMs} ms${why === undefined ? "" : `: ${why}`}`;
    ended.abort(progress.isQueued ? waitIsOver : new QuipuError("CONNECTION_LOST", text));
  };
  const stop = watchLimit(ports.clock, options.timeoutMs ?? Infinity, signal, (ending) => {
    const taken = new QuipuError("CONNECTION_LOST", `others hold the lock ${name}`);
    const trouble = progress.isQueued ? taken : (ports.lanes.trouble() ?? progress.error);
    ended.abort(ending.type === "abort" ? ending.reason : endingError(ending, "unknown", trouble));
  });
  const cancelTimer = options.waitMs === undefined ? undefined : ports.clock.setTimer(waitMs + answerMs, timeOut);
  try {
    return await new Promise((resolve, reject) => {
      ended.signal.addEventListener("abort", () =>
        ended.signal.reason === waitIsOver ? resolve(null) : reject(ended.signal.reason as Error),
      );
      const settle = (lease: Lease | null): void => {
        if (!ended.signal.aborted) resolve(lease && new Lock(lease, ports, lease.forMs, lease.sentAtMs));
        else if (lease !== null) leave(ports, lease);
      };
      acquire(ports, name, { ...options, waitMs, signal: ended.signal }, progress).then(settle, reject);
    });
  } finally {
    cancelTimer?.();
    stop();
  }
}

interface Lease extends Fence {
  readonly forMs: number;
  /** The monotonic time at which the request for it was sent. */
  readonly sentAtMs: number;
}

interface Progress {
  /** True while the request waits behind others, and no outage has put its place in doubt. */
  isQueued: boolean;
  /** The last failure of that wait. */
  error: QuipuError | undefined;
}

/** Whatever ends this call, it leaves neither the lock nor a place in its queue behind. */
async function acquire(
  ports: LockPorts,
  name: string,
  options: LockOptions & Required<Pick<LockOptions, "waitMs" | "signal">>,
  progress: Progress,
): Promise<Lease | null> {
  const { clock, lanes, requests } = ports;
  const { signal, timeoutMs } = options;
  const forMs = Number(digitsOf(options.forMs ?? forMsDefault));
  const untilMs = clock.monotonicMs() + options.waitMs;
  for (let { waitMs } = options; ;) {
    const sentAtMs = clock.monotonicMs();
    const words = ["Q.LOCK", name, digitsOf(forMs), ...optionWords({ ...options, waitMs })] as const;
    const limit: Limit = { signal, ...(timeoutMs !== undefined && { timeoutMs }) };
    const { taken } = await lanes.unfinished.take<{ readonly taken: Taken }>(
      (onDoubt) => sendChange(lanes, lockCommand, words, { ...limit, onDoubt }),
      async (late) => late?.taken && (await unlock(ports, { name, token: late.taken.token })),
    );
    if (taken === null) return null;
    const fence = { name, token: taken.token };
    if (taken.isHeld) return { ...fence, forMs, sentAtMs };
    progress.isQueued = true;
    const polling = {
      signal,
      onError: (error: QuipuError) => void Object.assign(progress, { isQueued: false, error }),
    };
    const giveUp = (): void => leave(ports, fence);
    if (signal.aborted) giveUp();
    signal.addEventListener("abort", giveUp);
    // The place in the wait queue already exists, so any server can be asked about it.
    const answers = requests.poll<bigint>(awaitCommand, () => ["Q.AWAIT", name, fence.token.toString()], polling);
    let lease: Lease | null;
    try {
      const isGranted = (await answers.next()).value === 1n;
      await answers.return();
      lease = isGranted ? await beginLease(ports, fence, forMs) : null;
    } catch (error) {
      giveUp();
      throw error;
    } finally {
      signal.removeEventListener("abort", giveUp);
    }
    waitMs = Math.floor(untilMs - clock.monotonicMs());
    // A waiter that was away for seconds has lost its place, and queues again.
    if (lease !== null || progress.isQueued || waitMs <= 0 || signal.aborted) return lease;
  }
}

/** Renews a lock that was granted at an unknown time. Resolves to null if it is lost already. */
async function beginLease(ports: LockPorts, fence: Fence, forMs: number): Promise<Lease | null> {
  const sentAtMs = ports.clock.monotonicMs();
  try {
    await renew(ports, fence, forMs);
    return { ...fence, forMs, sentAtMs };
  } catch (error) {
    if (error instanceof QuipuError && error.code === "FENCED") return null;
    throw error;
  }
}

/** Gives up a lock, or a place in its wait queue. If that fails, either expires by itself. */
function leave(ports: LockPorts, fence: Fence): void {
  ports.lanes.unfinished.forget(unlock(ports, fence));
}

function optionWords({ waitMs = 0, permits, shared = false, owner, delayMs }: LockOptions): readonly string[] {
  if (owner !== undefined) checkText(owner, "a lock owner");
  return [
    ...(waitMs > 0 ? ["WAIT", digitsOf(waitMs)] : []),
    ...(permits === undefined ? [] : ["PERMITS", digitsOf(permits)]),
    ...(shared ? ["SHARED"] : []),
    ...(owner === undefined ? [] : ["OWNER", owner]),
    ...(delayMs === undefined ? [] : ["DELAY", digitsOf(delayMs)]),
  ];
}

// Leader election: one process at a time does a job, and another one continues when it fails.

export interface LeadOptions extends Pick<LockOptions, "forMs" | "owner" | "delayMs"> {
  /** Stops waiting for the lock. It does not interrupt running work, so pass this signal to the work too. */
  readonly signal?: AbortSignal;
  /** Called when a request for the lock fails during an outage. The candidate then retries. */
  readonly onError?: (error: QuipuError) => void;
}

/** The longest wait for the lock in one request. After it, the candidate asks again. */
const candidacyMs = 3_600_000;

/**
 * Runs `work` when this process becomes the leader. If the lock is lost, waits for `work` to end and becomes a
 * candidate again. Otherwise resolves to the result of `work`, or to undefined if `signal` aborts first.
 */
export async function lead<Result>(
  ports: LockPorts,
  name: string,
  work: (leadership: Lock) => Promise<Result>,
  options: LeadOptions,
): Promise<Result | undefined> {
  checkOptions(options, { forMs: true, owner: true, delayMs: true, signal: true, onError: true });
  const { onError, ...terms } = options;
  const { signal } = terms;
  while (signal?.aborted !== true) {
    const leadership = await takeLock(ports, name, { ...terms, waitMs: candidacyMs }).catch(async (error: unknown) => {
      if (signal?.aborted === true) return null;
      if (!isOutage(error) || ports.requests.isClosed) throw error;
      onError?.(error);
      await sleep(ports.clock, outagePauseMs);
      return null;
    });
    if (leadership === null) continue;
    try {
      // An outage can delay the reply until the lease is over.
      if (!leadership.isHeld) continue;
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
