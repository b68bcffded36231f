/** Ends a call at its own deadline, or when its signal aborts. */
import { type Clock, type OptionNames, type Outcome, QuipuError } from "@quipu/core";
import { isRefusal } from "./reply-errors.ts";

export interface CallOptions {
  /**
   * The deadline of this call in milliseconds, including connecting and all retries. `Infinity` disables it. Default:
   * the client's `requestTimeoutMs`.
   */
  readonly timeoutMs?: number;
  /** Cancels the call. It then rejects with CANCELED, whose `outcome` tells if the change may have been made. */
  readonly signal?: AbortSignal;
}

export const callOptions: OptionNames<CallOptions> = { timeoutMs: true, signal: true };

/** The options of a call, and what the SDK adds to them. */
export interface Limit extends CallOptions {
  /**
   * True for a request that ends earlier work, such as a settlement. It is retried for {@link patienceMs}, also while
   * transactions have reserved its keys, and new calls cannot crowd it out.
   */
  readonly isPatient?: true;
  /**
   * Gets the error if the limit is reached while the change may have been made. The request then goes on patiently, so
   * that its result can be undone.
   */
  readonly onDoubt?: (error: QuipuError) => void;
}

/** A failover of five minutes, and one more to reconnect and catch up. */
export const patienceMs = 360_000;

export const patiently: Limit = { isPatient: true };

/** False if the call simply fails at the deadline of its batch. */
export function isOwnLimit({ timeoutMs, signal, isPatient, onDoubt }: Limit): boolean {
  return timeoutMs !== undefined || signal !== undefined || isPatient === true || onDoubt !== undefined;
}

/** @throws QuipuError INVALID_ARGUMENT */
export function checkLimit({ timeoutMs, signal }: CallOptions): void {
  if (timeoutMs !== undefined && !(typeof timeoutMs === "number" && timeoutMs > 0))
    throw new QuipuError("INVALID_ARGUMENT", "timeoutMs must be a number above 0, or Infinity");
  if (signal !== undefined && typeof (signal as Partial<AbortSignal> | null)?.addEventListener !== "function")
    throw new QuipuError("INVALID_ARGUMENT", "signal must be an AbortSignal");
}

/** For a call that sends several requests: returns a function that gives its options with the time that is left. */
export function countDown<Options extends CallOptions>(
  clock: Pick<Clock, "monotonicMs">,
  options: Options,
): () => Options {
  const { timeoutMs } = options;
  if (timeoutMs === undefined) return () => options;
  const deadlineMs = clock.monotonicMs() + timeoutMs;
  return () => ({ ...options, timeoutMs: Math.max(1, Math.ceil(deadlineMs - clock.monotonicMs())) });
}

/** Why a call is given up. */
export type Ending =
  | { readonly type: "timeout"; readonly timeoutMs: number }
  | { readonly type: "abort"; readonly reason: unknown };

/**
 * Calls `end` once, after `timeoutMs` or when `signal` aborts. If it has aborted already, that is after the current
 * turn. Returns a function that prevents the call.
 */
export function watchLimit(
  clock: Pick<Clock, "setTimer">,
  timeoutMs: number,
  signal: AbortSignal | undefined,
  end: (ending: Ending) => void,
): () => void {
  const abort = (): void => {
    stop();
    end({ type: "abort", reason: signal?.reason });
  };
  const timeOut = (): void => {
    stop();
    end({ type: "timeout", timeoutMs });
  };
  const stop = (): void => {
    cancelTimer?.();
    listeners?.delete(abort);
  };
  const isAborted = signal?.aborted === true;
  const delayMs = isAborted ? 0 : timeoutMs;
  const cancelTimer = delayMs === Infinity ? undefined : clock.setTimer(delayMs, isAborted ? abort : timeOut);
  const listeners = signal === undefined || isAborted ? undefined : listenersOf(signal).add(abort);
  return stop;
}

/** Calls share one listener on a signal. Node.js warns of more than ten, and searches all of them for each removal. */
const abortListeners = new WeakMap<AbortSignal, Set<() => void>>();

function listenersOf(signal: AbortSignal): Set<() => void> {
  const known = abortListeners.get(signal);
  if (known !== undefined) return known;
  const listeners = new Set<() => void>();
  abortListeners.set(signal, listeners);
  signal.addEventListener("abort", () => listeners.forEach((listener) => listener()), { once: true });
  return listeners;
}

/**
 * Returns the error of a call that was given up. `trouble` is what has kept it from getting an answer. Its code is used
 * if it is a refusal, and nothing was changed.
 */
export function endingError(ending: Ending, outcome: Outcome, trouble?: QuipuError): QuipuError {
  if (ending.type === "abort")
    return new QuipuError("CANCELED", "the call was canceled by its signal", { outcome, cause: ending.reason });
  const isRefused = outcome === "definite" && (isRefusal(trouble?.code) || trouble?.code === "ABORTED");
  const code = isRefused && trouble !== undefined ? trouble.code : "CONNECTION_LOST";
  const why = trouble === undefined ? "" : `: ${trouble.message}`;
  return new QuipuError(code, `no reply within ${ending.timeoutMs} ms${why}`, { outcome, cause: trouble });
}
