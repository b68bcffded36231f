/** Where the state lies in its store, and what stands beside it. */
import type { Lsn } from "@quipu/core";
import type { ChangeSink } from "@quipu/state";

export const firstKey: Uint8Array = new Uint8Array(0);
/** Above every key of the state: all begin with an ASCII letter. */
export const afterLastKey: Uint8Array = Uint8Array.of(0xff);

/** Above every key that stands beside the state. */
export const afterLastBeside: Uint8Array = Uint8Array.of(0xff, 0xff);

/** From, and below which key the state lies. */
export const stateRange: readonly [from: Uint8Array, to: Uint8Array] = [firstKey, afterLastKey];

/** Says that the state beside it is not to be used, ever: a crash must not bring it back. */
export const rejectedKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("rejected"));

/** The hash of the state beside it, and the position that both stand for. */
export const hashKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("hash"));

/** In the batch that replaces the state. */
export function acceptState(batch: ChangeSink): void {
  batch.delete(rejectedKey);
}

/** In every batch that changes the state: what it is from there on. */
export function putStateHash(batch: ChangeSink, position: Lsn, stateHash: string): void {
  batch.put(hashKey, new TextEncoder().encode(`${position} ${stateHash}`));
}
