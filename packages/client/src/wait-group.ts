/** Counts work in progress, like Go's `sync.WaitGroup`. Unlike a set of promises, it allocates only if someone waits. */
export class WaitGroup {
  #size = 0;
  #waiters: (() => void)[] | undefined = undefined;

  get size(): number {
    return this.#size;
  }

  add(): void {
    this.#size++;
  }

  done(): void {
    this.#size--;
    if (this.#size > 0 || this.#waiters === undefined) return;
    for (const wake of this.#waiters.splice(0)) wake();
  }

  /** Resolves when no work is in progress. */
  wait(): Promise<void> {
    return this.#size === 0 ? Promise.resolve() : new Promise((resolve) => (this.#waiters ??= []).push(resolve));
  }
}
