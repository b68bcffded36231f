/** Encodings: RESP2/RESP3, and the messages between nodes. Pure, except for zlib's crc32. */
export { appendCommand, encodeCommand } from "./command.ts";
export { hexDigit, splitInline } from "./inline-arguments.ts";
export { prefixPattern } from "./prefix-pattern.ts";
export { ReplyError, replyText, type ReplyValue } from "./reply-value.ts";
export { type ReplyLimits, replyLimits, type RequestLimits, requestLimits } from "./resp-limits.ts";
export { RespReplyParser } from "./resp-reply-parser.ts";
export { RespRequestParser } from "./resp-request-parser.ts";
export { type RespVersion, RespWriter } from "./resp-writer.ts";
export { decodeUtf8, encodeUtf8, exactText, unitAt, utf8Length } from "./utf8.ts";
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
