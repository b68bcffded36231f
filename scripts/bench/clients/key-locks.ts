/**
 * A lock for each key, in order of arrival, within this process. It replaces a distributed lock around a read and a
 * write, which favours the store: a real lock needs additional round trips.
 */
export class KeyLocks {
  readonly #last = new Map<string, Promise<void>>();

  async hold<Result>(key: string, critical: () => Promise<Result>): Promise<Result> {
    const before = this.#last.get(key);
    let release = (): void => {};
    const mine = new Promise<void>((resolve) => (release = resolve));
    this.#last.set(key, mine);
    await before;
    try {
      return await critical();
    } finally {
      if (this.#last.get(key) === mine) this.#last.delete(key);
      release();
    }
  }
}
