/**
 * `POST /v1/resp`: one command of the Redis protocol as its bytes, and the reply in RESP3. The SDK for `fetch` sends its
 * calls here. They run as on the Redis port, with the same rights, limits and errors.
 */
import { formatLineage, lineageHeader, QuipuError } from "@quipu/core";
import {
  encodeUtf8,
  ReplyError,
  type ReplyValue,
  requestLimits,
  respMediaType,
  respPath,
  RespRequestParser,
  RespWriter,
  timeHeader,
} from "@quipu/protocol";
import { presentMsOf } from "@quipu/shard";
import type { CommandArguments } from "@quipu/state/redis";
import { type Conversation, runCommands } from "../resp/run-commands.ts";
import type { HttpApplication } from "./application.ts";
import { userOf } from "./request-user.ts";
import { databaseQuery, type RouteServices } from "./route.ts";
import { refuseWithoutConnection } from "./upstash.ts";

/** Room for the longest value with its key, and for the largest transaction. */
const bodyBytesMax = 2 * 1024 * 1024;
/** The most words that the SDK sends. A body is parsed without a pause. */
const limits = { ...requestLimits, argumentsMax: 131_072 };

const hello = ["HELLO", "3"].map(encodeUtf8);

export async function registerResp(
  application: HttpApplication,
  node: RouteServices,
  server: Conversation["server"],
): Promise<void> {
  await application.register((scope: HttpApplication, _options, done) => {
    scope.removeAllContentTypeParsers();
    scope.addContentTypeParser("*", { parseAs: "buffer" }, (_request, body, parsed) => parsed(null, body));
    scope.route({
      method: "POST",
      url: respPath,
      bodyLimit: bodyBytesMax,
      schema: { hide: true, querystring: databaseQuery },
      // Also with a refusal, so that a client can tell a node of another cluster from one that is not ready.
      onSend(_request, reply, payload, next) {
        void reply.header(lineageHeader, formatLineage(node.lineage?.()));
        next(null, payload);
      },
      async handler(request, reply) {
        const words = commandOf(request.body);
        refuseWithoutConnection(words);
        const { database } = request.query;
        const setup = database === 0 ? [hello] : [hello, ["SELECT", String(database)].map(encodeUtf8)];
        const out = new RespWriter(3);
        const conversation: Conversation = {
          server,
          user: userOf(request),
          isSingle: true,
          // Only the last reply stays in the writer.
          measure(value, before) {
            out.truncate(0);
            writeReply(out, value);
            return before + out.length;
          },
          onLeave: (left) => void reply.raw.once("close", left),
        };
        const replies = await runCommands(conversation, [...setup, words]);
        const refusal = replies.find((each) => each instanceof ReplyError);
        if (refusal !== undefined && !(replies.at(-1) instanceof ReplyError))
          throw new QuipuError("INDOUBT", `the server refused to prepare the request: ${refusal.text}`);
        return reply
          .header(timeHeader, Math.floor(presentMsOf(node.replica)))
          .type(respMediaType)
          .send(out.take());
      },
    });
    done();
  });
}

function commandOf(body: unknown): CommandArguments {
  const parser = new RespRequestParser(limits);
  if (body instanceof Uint8Array) parser.feed(body);
  if (parser.next() === "command") {
    const words = Array.from({ length: parser.argumentCount }, (_, index) => Uint8Array.from(parser.argument(index)));
    if (parser.next() === "more" && parser.bufferedBytes === 0) return words;
  }
  const why = parser.errorText === undefined ? "" : `: ${parser.errorText}`;
  throw new QuipuError("INVALID_ARGUMENT", `the body must be exactly one command of the Redis protocol${why}`);
}

/** Writes bytes that parse to `value`. */
function writeReply(out: RespWriter, value: ReplyValue): void {
  if (value === null) out.null();
  else if (value instanceof Uint8Array) out.bulk(value);
  else if (value instanceof ReplyError) out.error(value.text);
  else if (typeof value === "boolean") out.raw(encodeUtf8(value ? "#t\r\n" : "#f\r\n"));
  else if (typeof value === "number" && !Number.isSafeInteger(value)) out.double(value);
  else if (typeof value === "bigint" && BigInt.asIntN(64, value) !== value) out.raw(encodeUtf8(`(${value}\r\n`));
  else if (typeof value === "number" || typeof value === "bigint") out.integer(value);
  else if (typeof value === "string" && /[\r\n]/.test(value)) out.verbatim(value);
  else if (typeof value === "string") out.simpleString(value);
  else if (value instanceof Map) {
    out.mapHeader(value.size);
    for (const [key, item] of value as ReadonlyMap<ReplyValue, ReplyValue>) {
      // The parser has turned the keys into text.
      writeReply(out, typeof key === "string" ? encodeUtf8(key) : key);
      writeReply(out, item);
    }
  } else {
    const items = value as readonly ReplyValue[];
    out.arrayHeader(items.length);
    for (const item of items) writeReply(out, item);
  }
}
