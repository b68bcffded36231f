/** Keeps asynchronous actions from overlapping. */

/** Runs actions one after another. The failure of one goes only to its caller. */
export class Serial {
  #last: Promise<unknown> = Promise.resolve();

  run<Result>(action: () => Promise<Result>): Promise<Result> {
    const result = this.#last.then(action);
    this.#last = result.catch(() => undefined);
    return result;
  }

  /** Resolves when the actions that were given so far have ended. */
  async drained(): Promise<void> {
    await this.#last;
  }
}

/** Returns a function whose calls all share one run of `action`. After a failure, the next call runs it again. */
export function onceUnlessFailed<Result>(action: () => Promise<Result>): () => Promise<Result> {
  let run: Promise<Result> | undefined;
  return () =>
    (run ??= action().catch((error: unknown) => {
      run = undefined;
      throw error;
    }));
}
