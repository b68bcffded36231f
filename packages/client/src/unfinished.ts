/**
 * Work that goes on when its caller has stopped waiting: settlements, and the release of holds and locks. `close()`
 * gives it a last chance, and names the settlements that remain.
 */
import { type Clock, type Outcome, QuipuError } from "@quipu/core";
import { type CallOptions, checkLimit, endingError, type Limit, watchLimit } from "./deadline.ts";
import { describePass, type UnbookedPass } from "./passes/unbooked.ts";
import { WaitGroup } from "./wait-group.ts";

/** A settlement that was not confirmed. To book it, repeat it on `client.holdById(holdId)`: it never counts twice. */
export interface Unbooked {
  readonly holdId: string;
  /** The totals by key, as decimal strings. Null for everything that is held. */
  readonly amounts: Readonly<Record<string, string>> | null;
  /** True for `settlePart`. */
  readonly isPart: boolean;
}

/** The error of {@link Client.close} if settlements or passes were not confirmed. The client is closed all the same. */
export class UnbookedError extends QuipuError {
  readonly unbooked: readonly Unbooked[];
  readonly passes: readonly UnbookedPass[];

  constructor(unbooked: readonly Unbooked[], omitted: number, passes: readonly UnbookedPass[] = []) {
    const named = [...unbooked.slice(0, namedMax).map(describe), ...passes.slice(0, namedMax).map(describePass)];
    const rest = unbooked.length + passes.length + omitted - named.length;
    const list = [...named, ...(rest > 0 ? [`and ${rest} more`] : [])].join("; ");
    super("INDOUBT", `the client is closed, but these settlements may be unbooked, so repeat them: ${list}`);
    this.unbooked = unbooked;
    this.passes = passes;
  }
}

function describe({ holdId, amounts, isPart }: Unbooked): string {
  return `${isPart ? "a part of " : ""}${holdId} with ${amounts === null ? "all it holds" : JSON.stringify(amounts)}`;
}

/** The most settlements, and the most passes, that a message names. The fields of the error have the others. */
const namedMax = 20;
/** The most holds whose failed settlement is remembered: as many as the default of `maxPendingOperations`. */
const failedMax = 65_536;
/** How long `close()` waits by default. Process managers commonly allow ten seconds for a shutdown. */
const closeTimeoutMs = 5_000;

export class Unfinished {
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #trouble: () => QuipuError | undefined;
  readonly #warn: ((message: string) => void) | undefined;
  readonly #settlements = new WaitGroup();
  readonly #releases = new WaitGroup();
  /** By hold, the settlements that failed after their caller had left, or because the client was closed. */
  readonly #failed = new Map<string, Unbooked>();
  #omitted = 0;
  #isClosing = false;

  /** `trouble` returns what keeps the client's requests from being answered. A client that is never closed passes `warn`. */
  constructor(clock: Pick<Clock, "setTimer">, trouble: () => QuipuError | undefined, warn?: (message: string) => void) {
    this.#warn = warn;
    this.#clock = clock;
    this.#trouble = trouble;
  }

  /** Starts `work`, and waits for it within `options`. It books `settlements`, or else releases something. */
  finish<Result>(
    work: () => Promise<Result>,
    options: CallOptions,
    settlements: readonly Unbooked[] = [],
  ): Promise<Result> {
    checkLimit(options);
    const working = work();
    const open = settlements.length === 0 ? this.#releases : this.#settlements;
    let hasLeft = false;
    open.add();
    working.then(
      () => {
        open.done();
        if (this.#failed.size > 0) for (const each of settlements) if (!each.isPart) this.#failed.delete(each.holdId);
      },
      (error: unknown) => {
        open.done();
        const isSettled = error instanceof QuipuError && error.refusal?.state === "settled";
        if ((hasLeft || this.#isClosing) && !isSettled) for (const each of settlements) this.#remember(each);
      },
    );
    return this.wait(working, options, "unknown", () => (hasLeft = true));
  }

  /** Waits for `work` within `options`, without ending it. */
  wait<Result>(work: Promise<Result>, options: CallOptions, outcome: Outcome, onLeave?: () => void): Promise<Result> {
    const { timeoutMs = Infinity, signal } = options;
    if (timeoutMs === Infinity && signal === undefined) return work;
    return new Promise((resolve, reject) => {
      const stop = watchLimit(this.#clock, timeoutMs, signal, (ending) => {
        onLeave?.();
        reject(endingError(ending, outcome, this.#trouble()));
      });
      work.finally(stop).then(resolve, reject);
    });
  }

  /**
   * Sends a request that takes something, such as a hold. If the caller gets an error although it may have been taken,
   * waits for the real answer in the background, and then calls `undo`: with the result, or with undefined if that
   * stays unknown. An earlier `undo` could overtake the request.
   */
  take<Result>(
    send: (onDoubt: NonNullable<Limit["onDoubt"]>) => Promise<Result>,
    undo: (result: Result | undefined) => Promise<unknown>,
  ): Promise<Result> {
    return new Promise((resolve, reject) => {
      let isUndoing = false;
      const leave = (error: Error): void => {
        reject(error);
        if (isUndoing || !isUnknown(error)) return;
        isUndoing = true;
        this.forget(sent.then(undo, (last: unknown) => (isUnknown(last) ? undo(undefined) : undefined)));
      };
      const sent = send(leave);
      sent.then(resolve, leave);
    });
  }

  /** Lets a release go on without a caller. If it fails, the hold or the lock expires. */
  forget(release: Promise<unknown>): void {
    void this.finish(() => release, {}).catch(() => undefined);
  }

  /**
   * Waits for the work and for `passes` within `options`; for releases only if `isConnected`. Undefined if there is nothing
   * to wait for.
   */
  drain(
    { timeoutMs = closeTimeoutMs, signal }: CallOptions,
    isConnected: boolean,
    passes: Promise<void> | undefined,
  ): Promise<unknown> | undefined {
    const groups = isConnected ? [this.#settlements, this.#releases] : [this.#settlements];
    const isOpen = (): boolean => groups.some(({ size }) => size > 0);
    if ((!isOpen() && passes === undefined) || signal?.aborted === true) return undefined;
    const all = async (): Promise<void> => {
      if (passes !== undefined) await passes;
      while (isOpen()) await Promise.all(groups.map((group) => group.wait()));
    };
    return this.wait(all(), { timeoutMs, ...(signal && { signal }) }, "unknown").catch(() => undefined);
  }

  /** Call it when all requests have been failed. Resolves to the error that names what is unbooked, once. */
  async close(passes: readonly UnbookedPass[], omittedPasses: number): Promise<UnbookedError | undefined> {
    this.#isClosing = true;
    await this.#settlements.wait();
    const unbooked = [...this.#failed.values()];
    this.#failed.clear();
    if (unbooked.length + passes.length === 0) return undefined;
    return new UnbookedError(unbooked, this.#omitted + omittedPasses, passes);
  }

  #remember(settlement: Unbooked): void {
    if (this.#warn !== undefined)
      return this.#warn(`Quipu may not have settled ${describe(settlement)}, so repeat that`);
    const known = this.#failed.get(settlement.holdId);
    if (known === undefined && this.#failed.size >= failedMax) this.#omitted++;
    // A final settlement includes the parts.
    else if (known?.isPart !== false || !settlement.isPart) this.#failed.set(settlement.holdId, settlement);
  }
}

function isUnknown(error: unknown): boolean {
  return error instanceof QuipuError && error.outcome === "unknown";
}
