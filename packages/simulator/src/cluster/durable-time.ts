/**
 * Tells the earliest moment at which a write can be durable, independently of the code under test. It counts the syncs
 * of the log's files: data first seen after the n-th sync began is not durable until a later sync has completed.
 */

/** Part of the name of files that are still being prepared: their syncs make nothing of the log durable. */
const preparedFile = "unfinished";

export class DurableTime {
  #begun = 0;
  #done = 0;

  /** For `SimulatedDiskOptions.onSync`. */
  onSync(path: string): (() => void) | undefined {
    if (path.includes(preparedFile)) return undefined;
    const number = ++this.#begun;
    return () => {
      this.#done = Math.max(this.#done, number);
    };
  }

  /** The number of syncs that have begun. None of them covers data that is first seen at this moment. */
  get now(): number {
    return this.#begun;
  }

  /** The number of the latest completed sync. */
  get done(): number {
    return this.#done;
  }
}
