/** Tells the parts that were built later about an event of an earlier part, which so needs no knowledge of them. */
export class Listeners<Event = void> {
  readonly #listeners: Set<(event: Event) => void> = new Set();

  /** Returns a function that removes the listener. */
  add(listener: (event: Event) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Calls the listeners in the order in which they were added. Returns false if there are none. */
  notify(event: Event): boolean {
    const listeners = [...this.#listeners];
    for (const listener of listeners) listener(event);
    return listeners.length > 0;
  }
}
