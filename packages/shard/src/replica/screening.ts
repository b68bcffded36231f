/** The checks that the requests of a batch must pass before it is written. They may wait for the disk. */
import type { QuipuError } from "@quipu/core";

export class Screening {
  /** The errors of the requests that must not get into the log, by their item. */
  readonly refusals: Map<number, QuipuError> = new Map();
  /** Called when no check is in progress any more. */
  onDone: (() => void) | undefined;
  #inProgress = 0;

  get isDone(): boolean {
    return this.#inProgress === 0;
  }

  /** `check` must not reject. */
  add(item: number, check: Promise<QuipuError | undefined>): void {
    this.#inProgress++;
    void check.then((refusal) => {
      if (refusal !== undefined) this.refusals.set(item, refusal);
      if (--this.#inProgress === 0) this.onDone?.();
    });
  }
}
