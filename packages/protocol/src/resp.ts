/** RESP2 and RESP3 alone. Unlike `mod.ts`, this needs nothing of Node.js. */
export { appendCommand, encodeCommand } from "./command.ts";
export { hexDigit, splitInline } from "./inline-arguments.ts";
export { prefixPattern } from "./prefix-pattern.ts";
export { ReplyError, replyText, type ReplyValue } from "./reply-value.ts";
export { type ReplyLimits, replyLimits, type RequestLimits, requestLimits } from "./resp-limits.ts";
export { respMediaType, respPath, timeHeader } from "./resp-over-http.ts";
export { RespReplyParser } from "./resp-reply-parser.ts";
export { RespRequestParser } from "./resp-request-parser.ts";
export { type RespVersion, RespWriter } from "./resp-writer.ts";
export { decodeUtf8, encodeUtf8, exactText, unitAt, utf8Length } from "./utf8.ts";
