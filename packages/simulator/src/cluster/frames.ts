/** Reads a few fields of a peer frame without decoding it. */

/**
 * The offset of the message type in a frame, and the type of a snapshot chunk (docs/design/peers.md#peer-frames).
 */
const typeAt = 26;
const snapshotChunkType = 39;
/** The types of messages about links and disks, which a node may send before the others have confirmed its disk. */
const harmlessTypes: readonly (number | undefined)[] = [49, 63, 64];
/** The offset of the member from which the message originates. Another member may have relayed it. */
const speakerAt = 18;

export function isSnapshotChunk(frame: Uint8Array): boolean {
  return frame[typeAt] === snapshotChunkType;
}

/** True if the frame is a message of `member` on which others may rely. */
export function isWordOf(member: number, frame: Uint8Array): boolean {
  const speaker = new DataView(frame.buffer, frame.byteOffset).getUint32(speakerAt, true);
  return speaker === member && !harmlessTypes.includes(frame[typeAt]);
}
