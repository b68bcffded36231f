/** Limits the amount of work in flight. The first failure is thrown to the waiting caller. */
export class Window {
  readonly #limit: number;
  #open = 0;
  #failure: { readonly error: unknown } | undefined;
  #wakeBelow = 0;
  #wake: (() => void) | undefined;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get hasRoom(): boolean {
    return this.#open < this.#limit && this.#failure === undefined;
  }

  /** Counts `work` until it has ended. `weight` allows limits in other units, such as bytes. */
  add(work: Promise<unknown>, weight: number = 1): void {
    this.#open += weight;
    work.then(
      () => {
        this.#open -= weight;
        if (this.#open <= this.#wakeBelow) this.#wakeUp();
      },
      (error: unknown) => {
        this.#failure ??= { error };
        this.#wakeUp();
      },
    );
  }

  /** Waits until half of the window is free, so that the next requests form large batches again. */
  room(): Promise<void> {
    return this.#wait(this.#limit >>> 1);
  }

  empty(): Promise<void> {
    return this.#wait(0);
  }

  async #wait(below: number): Promise<void> {
    if (this.#open > below && this.#failure === undefined) {
      this.#wakeBelow = below;
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  #wakeUp(): void {
    const wake = this.#wake;
    this.#wake = undefined;
    wake?.();
  }
}
