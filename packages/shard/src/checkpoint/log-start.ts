/**
 * The log start: data that the log needs to continue after the state in the store, in the log's own format. It is
 * written in one batch with each state. So a node can serve its store as a snapshot without a quorum, and before it has
 * replayed the log. And at a start, the node can tell the log which position is certainly committed.
 *
 * Layout: u32 little-endian, the member whose log wrote it; u8, 1 if the state is a checkpoint of this member; then the
 * data.
 */
import type { ChangeSink } from "@quipu/state";
import { type KeyValueStore, QuipuError } from "@quipu/core";

/** Sorted after every key of the state. */
const logStartKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("logStart"));

const headBytes = 5;

export interface StoredLogStart {
  /** Member whose log wrote it. If a node loses its log, it gets a new member id and a new log, but keeps the store. */
  readonly member: number;
  /**
   * True if the state is a checkpoint of this member. If false, it came from elsewhere, and the member's log may differ
   * below it.
   */
  readonly isOwn: boolean;
  readonly bytes: Uint8Array;
}

/**
 * Adds the log start to a batch. Deletes the stored one if `bytes` is undefined, which means that the log has none for
 * this state.
 */
export function putLogStart(
  batch: ChangeSink,
  member: number,
  bytes: Uint8Array | undefined,
  isOwn: boolean = false,
): void {
  if (bytes === undefined) {
    batch.delete(logStartKey);
    return;
  }
  const value = new Uint8Array(headBytes + bytes.length);
  new DataView(value.buffer).setUint32(0, member, true);
  value[4] = Number(isOwn);
  value.set(bytes, headBytes);
  batch.put(logStartKey, value);
}

export async function loadLogStart(store: Pick<KeyValueStore, "get">): Promise<StoredLogStart | undefined> {
  const value = await store.get(logStartKey);
  if (value === undefined) return undefined;
  if (value.length < headBytes) throw new QuipuError("STORE_CORRUPT", "the store's log start is too short");
  const member = new DataView(value.buffer, value.byteOffset, value.byteLength).getUint32(0, true);
  return { member, isOwn: value[4] === 1, bytes: value.slice(headBytes) };
}
