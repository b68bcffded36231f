/** Encodings: RESP2/RESP3, and the messages between nodes. Pure, except for zlib's crc32. */
export * from "./resp.ts";
export { decodeEntry, encodedEntry, encodeEntry } from "./peer/entry.ts";
export {
  decodeGroupState,
  decodeLogStart,
  encodeGroupState,
  encodeLogStart,
  type GroupEngine,
  laterFormatError,
  type GroupState,
} from "./peer/group-state.ts";
export {
  controlBytesMax,
  decodeControl,
  encodeControl,
  LinkFrameParser,
  linkHeaderBytes,
  linkKind,
  linkVersionMax,
  linkVersionMin,
  refusalBytesMax,
  writeLinkHeader,
  proofBytes,
  proofsMax,
} from "./peer/link-frame.ts";
export {
  decodeJournalRecord,
  encodeJournalCut,
  encodeJournalEntry,
  type JournalRecord,
} from "./peer/journal-record.ts";
export { decodeHello, encodeHello, helloNonceBytes, isNodeName, type LinkHello } from "./peer/link-hello.ts";
export { decodePeerFrame, encodePeerFrame, isOfUnknownType, type PeerFrame } from "./peer/peer-frame.ts";
export {
  groupStateBytesMax,
  forwardedBytesMax,
  logStartBytesMax,
  peerEntriesMax,
  peerFrameBytesMax,
  randomIdEnd,
  snapshotChunkBytesMax,
  stateHashesMax,
} from "./peer/peer-limits.ts";
export type {
  ForwardedOperation,
  ForwardOutcome,
  ReplyPart,
  ServiceAppendOutcome,
  StateHash,
} from "./peer/node-codec.ts";
export type * from "./peer/peer-message.ts";
export type { RpcRequest, RpcResponse } from "./peer/rpc-message.ts";
