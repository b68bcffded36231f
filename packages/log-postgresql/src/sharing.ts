/** How the logs of a node share statements and connections. */
import { type Clock, QuipuError } from "@quipu/core";

interface Waiting<Result> {
  readonly resolve: (result: Result) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * If `error` says that the server is unreachable, returns the error for the calls that waited behind the failed
 * statement. They were not sent, and should not each wait for a timeout of their own.
 */
function unsentAfter(error: unknown): QuipuError | undefined {
  const isAway = error instanceof QuipuError && (error.code === "NOQUORUM" || error.code === "LOG_APPEND_UNKNOWN");
  return isAway ? new QuipuError("NOQUORUM", error.message, { cause: error }) : undefined;
}

/**
 * Runs one statement at a time, for all requests that came in one turn of the event loop or while the previous
 * statement was in flight. A request never joins a statement that was already sent.
 */
export class SharedStatement<Request, Result> {
  readonly #clock: Clock;
  readonly #run: (requests: readonly Request[]) => Promise<readonly Result[]>;
  readonly #shareOf: (request: Request) => number;
  readonly #waiting: (Waiting<Result> & { readonly request: Request })[] = [];
  #isBusy = false;

  /** `run` returns the results in the order of the requests. `shareOf` says how much of a statement a request fills. */
  constructor(
    clock: Clock,
    run: (requests: readonly Request[]) => Promise<readonly Result[]>,
    shareOf: (request: Request) => number,
  ) {
    this.#clock = clock;
    this.#run = run;
    this.#shareOf = shareOf;
  }

  ask(request: Request): Promise<Result> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ request, resolve, reject });
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#isBusy || this.#waiting.length === 0) return;
    this.#isBusy = true;
    this.#clock.endOfTurn(() => void this.#send());
  }

  async #send(): Promise<void> {
    let filled = 0;
    const count = this.#waiting.findIndex(({ request }) => (filled += this.#shareOf(request)) >= 1) + 1;
    const sent = this.#waiting.splice(0, count === 0 ? this.#waiting.length : count);
    try {
      const results = await this.#run(sent.map(({ request }) => request));
      for (const [i, { resolve }] of sent.entries()) resolve(results[i] as Result);
    } catch (error) {
      for (const { reject } of sent) reject(error);
      const unsent = unsentAfter(error);
      if (unsent !== undefined) for (const { reject } of this.#waiting.splice(0)) reject(unsent);
    }
    this.#isBusy = false;
    this.#schedule();
  }
}

/** Shares a few connections between two queues that take turns, so that a long queue of blobs delays nothing else. */
export class SharedConnections {
  readonly #queues: Readonly<Record<"blobs" | "others", Waiting<void>[]>> = { blobs: [], others: [] };
  #free: number;
  #isTurnOfBlobs = false;

  constructor(count: number) {
    this.#free = count;
  }

  async use<Result>(queue: "blobs" | "others", run: () => Promise<Result>): Promise<Result> {
    const { blobs, others } = this.#queues;
    if (this.#free > 0) this.#free -= 1;
    else await new Promise<void>((resolve, reject) => void this.#queues[queue].push({ resolve, reject }));
    try {
      return await run();
    } catch (error) {
      const unsent = unsentAfter(error);
      if (unsent !== undefined) for (const { reject } of [...blobs.splice(0), ...others.splice(0)]) reject(unsent);
      throw error;
    } finally {
      this.#isTurnOfBlobs = !this.#isTurnOfBlobs;
      const next = this.#isTurnOfBlobs ? (blobs.shift() ?? others.shift()) : (others.shift() ?? blobs.shift());
      if (next === undefined) this.#free += 1;
      else next.resolve();
    }
  }
}
