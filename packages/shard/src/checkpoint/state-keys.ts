/** The key layout of a state store: the range of the state, and the metadata keys beside it. */
import type { Lsn } from "@quipu/core";
import type { ChangeSink } from "@quipu/state";

export const firstKey: Uint8Array = new Uint8Array(0);
/** An upper bound for the keys of the state, which all begin with an ASCII letter. */
export const afterLastKey: Uint8Array = Uint8Array.of(0xff);

/** An upper bound for the metadata keys beside the state. */
export const afterLastBeside: Uint8Array = Uint8Array.of(0xff, 0xff);

/** The key range of the state: `from` inclusive, `to` exclusive. */
export const stateRange: readonly [from: Uint8Array, to: Uint8Array] = [firstKey, afterLastKey];

/** If this key exists, the stored state must never be used, not even after a crash. */
export const rejectedKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("rejected"));

/** The key of the stored state's position and hash. */
export const hashKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("hash"));

/** Clears the rejection mark. Call it in the batch that replaces the state. */
export function acceptState(batch: ChangeSink): void {
  batch.delete(rejectedKey);
}

/** Records the position and hash of the state. Call it in every batch that changes the state. */
export function putStateHash(batch: ChangeSink, position: Lsn, stateHash: string): void {
  batch.put(hashKey, new TextEncoder().encode(`${position} ${stateHash}`));
}
