/**
 * The REST protocol of Upstash, so that its SDKs for edge functions work: `POST /` with a command of the Redis protocol
 * as JSON, `/pipeline`, `/multi-exec`, and `/incr/visits` as a path. The commands run as on the Redis port, with the
 * same rights, limits and errors.
 */
import { errorCatalogue, QuipuError } from "@quipu/core";
import { encodeUtf8, exactText, ReplyError, replyText, type ReplyValue } from "@quipu/protocol";
import type { CommandArguments } from "@quipu/state/redis";
import type { FastifyReply, FastifyRequest } from "fastify";
import { type Problem, withError } from "../clients/http-problem.ts";
import { parseIdempotencyKey } from "../common/idempotency-key.ts";
import { findCommand } from "../resp/commands/command-table.ts";
import { type Conversation, runCommands } from "../resp/run-commands.ts";
import type { HttpApplication } from "./application.ts";
import { fenceOf } from "./counter-commands.ts";
import { measureReply, refusalOfBody } from "./json-limits.ts";
import { commandPath, userOf } from "./request-user.ts";

/** The limit of a request body, which equals that of transactions. */
const bodyBytesMax = 1024 * 1024;

type Handler = (request: FastifyRequest, reply: FastifyReply) => Promise<unknown>;

export async function registerUpstash(application: HttpApplication, server: Conversation["server"]): Promise<void> {
  // Use a separate scope, because the body of a path command is a value of any content type.
  await application.register((scope, _options, done) => {
    scope.removeAllContentTypeParsers();
    scope.addContentTypeParser("*", { parseAs: "buffer" }, (_request, body, parsed) => parsed(null, body));
    // Only problem documents get here, since other answers are already text.
    scope.addHook("preSerialization", (_request, _reply, payload, next) => next(null, withError(payload as Problem)));
    const route = (method: "GET" | "POST", url: string, handler: Handler): void => {
      scope.route({
        ...{ method, url, bodyLimit: bodyBytesMax, schema: { hide: true }, exposeHeadRoute: false },
        handler: (request, reply) => {
          void reply.header("cache-control", "no-store");
          return handler(request, reply);
        },
      });
    };
    addRoutes(route, server);
    done();
  });
}

function addRoutes(
  route: (method: "GET" | "POST", url: string, handler: Handler) => void,
  server: Conversation["server"],
): void {
  route("POST", "/", (request, reply) => answerOne(request, reply, server, wordsOf(parseBody(bodyOf(request)))));
  route("POST", "/pipeline", async (request, reply) => {
    refuseForSeveral(request);
    const commands = commandsOf(request);
    return sendAll(request, reply, await runCommands(conversation(request, reply, server), commands));
  });
  route("POST", "/multi-exec", async (request, reply) => {
    const commands = [[encodeUtf8("MULTI")], ...commandsOf(request), [...guardsOf(request), encodeUtf8("EXEC")]];
    const replies = await runCommands(conversation(request, reply, server), commands);
    const result = replies.at(-1) as ReplyValue;
    if (Array.isArray(result)) return sendAll(request, reply, result);
    // EXEC only says that there was an error, so report the first one.
    const first = replies.find((each) => each instanceof ReplyError);
    return send(request, reply, first ?? result);
  });
  for (const method of ["GET", "POST"] as const) {
    for (const url of commandPath) {
      route(method, url, async (request, reply) => {
        const words = wordsOfPath(request.url, request.body === undefined ? undefined : bodyOf(request));
        const { entry, container } = findCommand(words);
        if (entry === undefined && container === undefined) return reply.callNotFound();
        return answerOne(request, reply, server, words);
      });
    }
  }
}

async function answerOne(
  request: FastifyRequest,
  reply: FastifyReply,
  server: Conversation["server"],
  words: CommandArguments,
): Promise<unknown> {
  refuseWithoutConnection(words);
  const [result] = await runCommands(conversation(request, reply, server), [[...guardsOf(request), ...words]]);
  return send(request, reply, result as ReplyValue);
}

/**
 * Converts the headers `Idempotency-Key` and `Quipu-Fence` to the words of `Q.ONCE` and `Q.FENCE` that precede a
 * command.
 */
function guardsOf({ headers }: FastifyRequest): CommandArguments {
  const { "idempotency-key": once, "quipu-fence": fence } = headers;
  const words: Uint8Array[] = [];
  if (typeof once === "string") words.push(encodeUtf8("Q.ONCE"), encodeUtf8(parseIdempotencyKey(once)));
  if (typeof fence !== "string") return words;
  const { key, token } = fenceOf(fence);
  return [...words, encodeUtf8("Q.FENCE"), key, encodeUtf8(String(token))];
}

/**
 * Refuses both headers on a pipeline. Its commands run independently, so one idempotency key or fence cannot cover them
 * all.
 */
function refuseForSeveral({ headers }: FastifyRequest): void {
  for (const [name, command] of [
    ["idempotency-key", "Q.ONCE"],
    ["quipu-fence", "Q.FENCE"],
  ] as const) {
    if (headers[name] === undefined) continue;
    const text = `/pipeline does not accept the header ${name}; use /multi-exec, or put ${command} before each command`;
    throw new QuipuError("INVALID_ARGUMENT", text);
  }
}

/**
 * Prepares the connection for a request's commands. It requires a token even if the server has no users: a web page can
 * make a browser send a GET, for example for an image, but not with a token.
 */
function conversation(request: FastifyRequest, reply: FastifyReply, server: Conversation["server"]): Conversation {
  if (!/^Bearer +\S/i.test(request.headers.authorization ?? "")) {
    throw new QuipuError(
      "UNAUTHENTICATED",
      "send Authorization: Bearer <token>; a server without users accepts any token",
    );
  }
  return {
    server,
    user: userOf(request),
    measure: (value, before) => measureReply(value, before, !isBase64(request)),
    onLeave: (left) => void reply.raw.once("close", left),
  };
}

function bodyOf({ body }: FastifyRequest): Uint8Array {
  return body instanceof Uint8Array ? body : new Uint8Array(0);
}

function commandsOf(request: FastifyRequest): readonly CommandArguments[] {
  const commands = parseBody(bodyOf(request));
  if (!Array.isArray(commands) || commands.length === 0) {
    throw new QuipuError(
      "INVALID_ARGUMENT",
      'the body must be an array of commands, such as [["INCR","a"],["GET","b"]]',
    );
  }
  const all = commands.map(wordsOf);
  all.forEach(refuseWithoutConnection);
  return all;
}

const ofNoConnection: ReadonlySet<string> = new Set(["ping", "echo", "publish", "spublish"]);
const groupsOfConnections: ReadonlySet<string> = new Set(["connection", "transactions", "pubsub"]);

/**
 * Refuses commands that change the state of a connection. Some have no reply or several, and the next request gets a
 * new connection anyway.
 */
export function refuseWithoutConnection(words: CommandArguments): void {
  const { entry, container } = findCommand(words);
  const { group, name } = entry ?? container ?? { group: "server", name: "" };
  if (!groupsOfConnections.has(group) || ofNoConnection.has(name)) return;
  const text = `${name.toUpperCase()} needs a persistent connection, which HTTP requests do not have; use /multi-exec for transactions`;
  throw new QuipuError("INVALID_ARGUMENT", text);
}

const isBase64 = ({ headers }: FastifyRequest): boolean => headers["upstash-encoding"] === "base64";

function send(request: FastifyRequest, reply: FastifyReply, result: ReplyValue): FastifyReply {
  const status = result instanceof ReplyError ? statusOf(result) : 200;
  return reply
    .status(status)
    .type("application/json")
    .send(answerText(result, isBase64(request)));
}

function sendAll(request: FastifyRequest, reply: FastifyReply, results: readonly ReplyValue[]): FastifyReply {
  const texts = results.map((result) => answerText(result, isBase64(request)));
  return reply.type("application/json").send(`[${texts.join(",")}]`);
}

/** Returns the HTTP status of an error reply: 400, unless the server is at fault. */
function statusOf({ code }: ReplyError): number {
  const known = Object.values(errorCatalogue).find(
    ({ resp, status }) => resp === code && code !== "ERR" && status >= 500,
  );
  return known?.status ?? 400;
}

// Converts commands and replies from and to the format of Upstash's REST protocol.

function parseBody(body: Uint8Array): unknown {
  let parsed: unknown;
  try {
    parsed = JSON.parse(exactText(body)?.trimStart() ?? "");
  } catch {
    throw new QuipuError("INVALID_ARGUMENT", 'the body must be JSON in UTF-8, such as ["INCR","visits"]');
  }
  const refusal = refusalOfBody(parsed);
  if (refusal !== undefined) throw refusal;
  return parsed;
}

/** Converts a JSON command such as `["SET", "a", 5]` to its words. */
export function wordsOf(command: unknown): CommandArguments {
  if (!Array.isArray(command) || command.length === 0) {
    throw new QuipuError(
      "INVALID_ARGUMENT",
      'a command must be an array of its name and arguments, such as ["INCR","visits"]',
    );
  }
  return command.map((word: unknown) => encodeUtf8(textOf(word)));
}

function textOf(word: unknown): string {
  if (typeof word === "string") return word;
  if (typeof word === "boolean") return String(word);
  if (typeof word !== "number") {
    throw new QuipuError("INVALID_ARGUMENT", "command arguments must be strings, numbers or booleans");
  }
  // JSON.parse has rounded the number, so the command would not do what the client wanted.
  if (Number.isInteger(word) && !Number.isSafeInteger(word)) {
    throw new QuipuError("INVALID_ARGUMENT", `the number ${word} loses precision in JSON; send it as a string`);
  }
  return String(word);
}

/**
 * Returns the words of a command such as `/incrby/a%2Fb/1?EX=60`: the decoded path segments, then the body, then the
 * query parameters.
 */
function wordsOfPath(url: string, body: Uint8Array | undefined): CommandArguments {
  const [path = "", query = ""] = url.split(/\?(.*)/s, 2);
  const words = path.slice(1).split("/").map(decodeURIComponent);
  const options = [...new URLSearchParams(query)].flatMap(([name, value]) => (value === "" ? [name] : [name, value]));
  return [...words.map(encodeUtf8), ...(body === undefined ? [] : [body]), ...options.map(encodeUtf8)];
}

/**
 * Formats a reply as JSON. `isBase64` is true if the client has asked for strings in Base64, so that JSON can carry any
 * bytes.
 */
function answerText(reply: ReplyValue, isBase64: boolean): string {
  if (reply instanceof ReplyError) return `{"error":${JSON.stringify(reply.text)}}`;
  // "OK" is the only string that the clients do not decode.
  return `{"result":${reply === "OK" ? '"OK"' : jsonOf(reply, isBase64)}}`;
}

/** Formats a value as JSON. Integers keep all their digits. */
function jsonOf(reply: ReplyValue, isBase64: boolean): string {
  if (Array.isArray(reply)) return `[${reply.map((item: ReplyValue) => jsonOf(item, isBase64)).join(",")}]`;
  if (reply === null || typeof reply === "number" || typeof reply === "bigint") return String(reply);
  const value = reply instanceof ReplyError ? reply.text : reply;
  if (!isBase64) return JSON.stringify(replyText(value) ?? null);
  return `"${Buffer.from(value instanceof Uint8Array ? value : (replyText(value) ?? "")).toString("base64")}"`;
}
