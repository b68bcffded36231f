/** Closes everything that was opened, in the opposite order, also after a failed start. */

interface Closer {
  readonly name: string;
  close(): Promise<void> | void;
}

export class Closers {
  readonly #closers: Closer[] = [];

  add(name: string, close: () => Promise<void> | void): void {
    this.#closers.push({ name, close });
  }

  /**
   * Closes everything, last opened first. If one part fails to close, the others are still closed, and the error is
   * thrown at the end.
   */
  async closeAll(): Promise<void> {
    const failures: unknown[] = [];
    for (let closer = this.#closers.pop(); closer !== undefined; closer = this.#closers.pop()) {
      try {
        await closer.close();
      } catch (error) {
        failures.push(new Error(`cannot close ${closer.name}`, { cause: error }));
      }
    }
    if (failures.length === 1) throw failures[0];
    if (failures.length > 1) throw new AggregateError(failures, "several parts could not be closed");
  }
}
