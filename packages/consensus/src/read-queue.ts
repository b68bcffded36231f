/**
 * A leader's read barriers, in batches (Raft §8, thesis §6.4). One batch waits until a quorum echoes its number; later
 * requests gather for the next. Numbers only increase within a term: an echo of an older number proves nothing about a
 * request that arrived after it.
 */
import { invariant } from "@quipu/core";
import type { RequestId } from "./contract.ts";
import type { Outbox } from "./outbox.ts";
import type { LogIndex } from "./quantities.ts";

export class ReadQueue {
  #number = 0;
  #gathering: RequestId[] = [];
  #asked: { readonly requests: readonly RequestId[]; readonly index: LogIndex } | undefined;

  /** The last barrier requested; every message of the leader carries it. */
  get number(): number {
    return this.#number;
  }

  get waiting(): number {
    return this.#gathering.length + (this.#asked?.requests.length ?? 0);
  }

  get gathers(): boolean {
    return this.#gathering.length > 0;
  }

  /** True while a batch waits for its echoes. */
  get asks(): boolean {
    return this.#asked !== undefined;
  }

  add(request: RequestId): void {
    this.#gathering.push(request);
  }

  /** Turns the gathered requests into a batch. Everything committed when they arrived is at or below `committed`. */
  ask(committed: LogIndex): void {
    invariant(this.#asked === undefined, "a second batch of reads waits for its echoes");
    this.#number += 1;
    this.#asked = { requests: this.#gathering, index: committed };
    this.#gathering = [];
  }

  /** Answers the batch if the `number` that a quorum has echoed confirms it, and returns true then. */
  confirm(number: number, outbox: Outbox<unknown>): boolean {
    if (this.#asked === undefined || this.#number > number) return false;
    const { requests, index } = this.#asked;
    this.#asked = undefined;
    for (const request of requests) outbox.push({ type: "barrierReady", request, index });
    return true;
  }

  /** Removes and returns all waiting requests, in order. */
  takeAll(): readonly RequestId[] {
    const all = [...(this.#asked?.requests ?? []), ...this.#gathering];
    this.#asked = undefined;
    this.#gathering = [];
    return all;
  }
}
