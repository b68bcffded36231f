/**
 * One process at a time.
 *
 *   await using lock = await client.lock("job:7", { waitMs: 10_000 });
 *   if (lock === null) return; // others have it
 *   await work(lock.signal);
 *   await client.counter("done").add(1n, { fence: lock });
 *
 * The lock is renewed by itself. Its signal aborts as soon as this process can no longer be sure to have it, by its own clock, and that is before
 * the server gives the lock to others.
 */
/// <reference lib="esnext.disposable" preserve="true" />
import { type Clock, QuipuError } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol";
import { checkRecord, checkText } from "./arguments.ts";
import { digitsOf, type Fence, sendAlone, sendChange } from "./commands.ts";
import type { Dispatcher } from "./dispatcher.ts";
import { invalidReply, type Operation, operation, readInteger, readResult } from "./operations.ts";
import { isTemporary } from "./reply-errors.ts";
import type { SlowRequests } from "./slow-requests.ts";

export interface LockOptions {
  /**
   * How long the lock stays taken if this process dies, in milliseconds. Default: 30,000. While the process lives, the lock is renewed by
   * itself.
   */
  readonly forMs?: number;
  /** How long to wait for the lock, in line with others. Default: not at all. At most a day. */
  readonly waitMs?: number;
  /** How many may have the lock at once, as in a semaphore. Default: 1. */
  readonly permits?: number;
  /** Any number may have the lock at once, but none of them together with one who has not set this. */
  readonly shared?: boolean;
  /** Who holds it, for `Q.LOCKS`. */
  readonly owner?: string;
  /** How long nobody else gets the lock if it is lost, and not released. Default: 1,000. */
  readonly delayMs?: number;
  /** Ends the waiting. */
  readonly signal?: AbortSignal;
}

const forMsDefault = 30_000;
/** Clocks run at slightly different speed, and the application needs a moment to stop. */
const marginShare = 0.1;
/** Renewed after this share of its time, so that several attempts are possible. */
const renewalShare = 1 / 3;
/** Before a failed renewal is tried again. */
const retryShare = 1 / 20;
/** Between two attempts to wait, while no server answers. */
const outagePauseMs = 200;

/** A token that holds the lock, or waits for it; null: neither. */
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
/** 1, or 0 for null. */
const awaitCommand: Operation = operation("Q.AWAIT", (reply) => readInteger(reply ?? 0) ?? invalidReply);

export interface LockPorts {
  readonly dispatcher: Dispatcher;
  readonly requests: SlowRequests;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Locks that are renewed. */
  readonly held: Set<Lock>;
}

export class Lock implements AsyncDisposable, Fence {
  readonly name: string;
  /** Higher than the token of everyone who had the lock before. Other systems can refuse requests with lower ones. */
  readonly token: bigint;
  readonly #ports: LockPorts;
  readonly #forMs: number;
  readonly #lost = new AbortController();
  /** Until then this process surely has the lock. */
  #sureUntilMs = 0;
  #cancelEnd: () => void = () => undefined;
  #cancelRenewal: () => void = () => undefined;
  #isReleased = false;

  /** Use {@link Client.lock}. `sentAtMs`: when the request left to which the server has given `forMs`. */
  constructor(fence: Fence, ports: LockPorts, forMs: number, sentAtMs: number) {
    this.name = fence.name;
    this.token = fence.token;
    this.#ports = ports;
    this.#forMs = forMs;
    ports.held.add(this);
    this.#renewed(sentAtMs);
  }

  /** Aborts when the lock is lost, or can no longer be renewed in time. Not after {@link release}. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /** By the clock of this process. After a pause it is right before {@link signal} is. */
  get isHeld(): boolean {
    return !this.#isReleased && !this.signal.aborted && this.#ports.clock.monotonicMs() < this.#sureUntilMs;
  }

  /**
   * Gives the lock back. Call it when the work is over, also if the lock was lost: others then get it sooner. Resolves to false if it was lost.
   */
  async release(): Promise<boolean> {
    this.#end();
    this.#ports.held.delete(this);
    this.#isReleased = true;
    return (await unlock(this.#ports, this)) === 1n;
  }

  /** Never fails: what cannot be released now ends when its time is over. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#isReleased) return;
    const isLost = this.signal.aborted;
    const released = this.release().catch((error: unknown) => {
      if (!(error instanceof QuipuError)) throw error;
    });
    // If it was lost because no server answers, this one would wait for long.
    if (!isLost) await released;
  }

  /** The client is closed, so nobody renews the lock any more. */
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

/** Sending it twice is harmless. */
async function renew({ dispatcher }: LockPorts, { name, token }: Fence, forMs: number): Promise<void> {
  await sendAlone(dispatcher, renewCommand, ["Q.RENEW", name, token.toString(), digitsOf(forMs)]);
}

function unlock({ dispatcher }: LockPorts, { name, token }: Fence): Promise<bigint> {
  return sendChange(dispatcher, unlockCommand, ["Q.UNLOCK", name, token.toString()], {});
}

/** Resolves to null if others have the lock, and it does not come free in time. */
export async function takeLock(ports: LockPorts, name: string, options: LockOptions): Promise<Lock | null> {
  checkRecord(options);
  const { signal } = options;
  const [forMs, waitMs] = [Number(digitsOf(options.forMs ?? forMsDefault)), Number(options.waitMs ?? 0)];
  const { clock, dispatcher } = ports;
  checkText(name, "the name of a lock");
  signal?.throwIfAborted();
  const sentAtMs = clock.monotonicMs();
  const words = ["Q.LOCK", name, digitsOf(forMs), ...optionWords(options)] as const;
  const { taken } = await sendChange<{ readonly taken: Taken }>(dispatcher, lockCommand, words, {});
  if (taken === null) return null;
  const fence = { name, token: taken.token };
  if (taken.isHeld) return new Lock(fence, ports, forMs, sentAtMs);
  const isHeld = await untilAborted(signal, awaitPlace(ports, fence, sentAtMs + waitMs), () => {
    // If this fails, the place in line is lost soon anyway.
    unlock(ports, fence).catch(() => undefined);
  });
  if (!isHeld) return null;
  // It is unknown when the server has given the lock, so the time begins anew.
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

/** The place in line exists already, so any server may be asked for it, and again. */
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

/** Rejects with the signal's reason when it aborts, after `abandon`. */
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
