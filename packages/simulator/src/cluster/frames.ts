/** What can be told of a frame without decoding it. */

/** Where the type of a message stands in a frame, and the number of a snapshot chunk (docs/decisions/0008). */
const typeAt = 26;
const snapshotChunkType = 39;
/** Words about links, and about disks: what a node says before the others have confirmed its disk. */
const harmlessTypes: readonly (number | undefined)[] = [49, 63, 64];
/** Where the member stands that says it, which is not always the one that sends it. */
const speakerAt = 18;

export function isSnapshotChunk(frame: Uint8Array): boolean {
  return frame[typeAt] === snapshotChunkType;
}

/** Whether others may count on what that member says here. */
export function isWordOf(member: number, frame: Uint8Array): boolean {
  const speaker = new DataView(frame.buffer, frame.byteOffset).getUint32(speakerAt, true);
  return speaker === member && !harmlessTypes.includes(frame[typeAt]);
}
