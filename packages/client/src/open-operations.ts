/** Counts the unanswered operations of all sessions of a client, and enforces their limits. */
import { bytesOpenMax } from "./options.ts";

export class OpenOperations {
  readonly #operationsMax: number;
  #operations = 0;
  /** The size of the open operations: their keys, plus an allowance for each. */
  #bytes = 0;

  constructor(operationsMax: number) {
    this.#operationsMax = operationsMax;
  }

  /** Adds an operation of `bytes` and returns undefined, or returns why it is refused. */
  admit(bytes: number): string | undefined {
    if (this.#operations >= this.#operationsMax)
      return `${this.#operations} operations are already waiting for an answer`;
    if (this.#bytes + bytes > bytesOpenMax)
      return `operations of ${this.#bytes} bytes are already waiting for an answer`;
    this.#operations++;
    this.#bytes += bytes;
    return undefined;
  }

  release(operations: number, bytes: number): void {
    this.#operations -= operations;
    this.#bytes -= bytes;
  }
}
