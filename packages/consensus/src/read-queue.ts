/**
 * A leader's read barriers, in batches (Raft §8, thesis §6.4). One batch waits until a quorum echoes its number; later
 * requests gather for the next. Numbers only increase within a term: an echo of an older number proves nothing about a
 * request that arrived after it.
 */
import type { RequestId } from "./contract.ts";
import type { LogIndex } from "./quantities.ts";

export interface ConfirmedReads {
  readonly requests: readonly RequestId[];
  readonly index: LogIndex;
}

export class ReadQueue {
  #number = 0;
  #gathering: RequestId[] = [];
  #asked: { readonly number: number; readonly requests: RequestId[]; readonly index: LogIndex }[] = [];
  #waiting = 0;

  /** The last barrier requested; every message of the leader carries it. */
  get number(): number {
    return this.#number;
  }

  get waiting(): number {
    return this.#waiting;
  }

  get gathers(): boolean {
    return this.#gathering.length > 0;
  }

  /** True while a batch waits for its echoes. */
  get asks(): boolean {
    return this.#asked.length > 0;
  }

  add(request: RequestId): void {
    this.#waiting += 1;
    this.#gathering.push(request);
  }

  /** Turns the gathered requests into a batch. Everything committed when they arrived is at or below `committed`. */
  ask(committed: LogIndex): void {
    this.#number += 1;
    this.#asked.push({ number: this.#number, requests: this.#gathering, index: committed });
    this.#gathering = [];
  }

  /** Removes and returns the next batch that is confirmed if a quorum has echoed `number`. */
  takeConfirmed(number: number): ConfirmedReads | undefined {
    const first = this.#asked[0];
    if (first === undefined || first.number > number) return undefined;
    this.#asked.shift();
    this.#waiting -= first.requests.length;
    return first;
  }

  /** Removes and returns all waiting requests, in order. */
  takeAll(): readonly RequestId[] {
    const all = [...this.#asked.flatMap((batch) => batch.requests), ...this.#gathering];
    this.#asked = [];
    this.#gathering = [];
    this.#waiting = 0;
    return all;
  }
}
