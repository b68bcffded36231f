/**
 * Turns HTTP requests into commands, and runs them.
 *
 * A change also asks for a description, so that the reply has value, version, bounds and expiry right after the change.
 * Preconditions are checked where the change is applied.
 */
import { type Frozen, type Int64, int64Parse, invariant, lsn, type NamedResult, QuipuError } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { type Answer, type RequestHandler, submit } from "@quipu/shard";
import {
  atomicityAlone,
  type Condition,
  fieldName,
  firstFieldDatabase,
  type Operation,
  type OutcomeValue,
  type Position,
  type TransactionCommand,
} from "@quipu/state";
import { type Plan, Refusal } from "@quipu/state/redis";
import { eraseCustomer } from "../common/erase-customer.ts";
import { onceOf, parseIdempotencyKey } from "../common/idempotency-key.ts";
import { errorOf, fieldsOf, integerText, itemsOf, unexpected } from "../common/outcome-values.ts";
import { planOperation, type RequestSize } from "../resp/commands/operation-words.ts";
import {
  type Call,
  type ChangeHeaders,
  databaseQuery,
  keyHeader,
  type Route,
  route,
  type RouteSchema,
} from "./route.ts";

type Words = readonly (string | Uint8Array)[];

/** The expiry of a counter. At most one of the two fields may be set. */
export interface ExpiryBody {
  readonly expiresInMs?: string | undefined;
  readonly expiresAtMs?: string | undefined;
}

export interface CounterName {
  readonly database: number;
  readonly key: Uint8Array;
  /** The key as the client wrote it. */
  readonly text: string;
}

/**
 * The maximum size of a key over HTTP, where URLs have their own limit (docs/reference/http.md). Longer keys need the Redis
 * protocol.
 */
const httpKeyBytesMax = 4096;

/** Encodes the name of a counter or, with `field`, of a field of the hash with this key. */
export function counterName(database: number, text: string, field?: string): CounterName {
  const name = field === undefined ? undefined : fieldName(database, encodeText(text), encodeText(field));
  const { key } = name ?? { key: encodeText(text) };
  if (key.length > httpKeyBytesMax) {
    throw new QuipuError("KEY_TOO_LARGE", `the key has ${key.length} bytes; over HTTP the limit is ${httpKeyBytesMax}`);
  }
  return { database: name?.database ?? database, key, text };
}

/** Plans an addition. Like the other changes below, it maps to a Redis command, so a retry may use either protocol. */
export const planAdd = ({ database, key }: CounterName, delta: string): Plan =>
  planCommand(database, ["INCRBY", key, delta]);

export function planSet({ database, key }: CounterName, value: string, expiry: ExpiryBody = {}): Plan {
  parseInteger(value, "value"); // Over HTTP a value is an integer; SET takes any text.
  const words = expiryWords(expiry);
  if (words.length > 0 && database >= firstFieldDatabase) {
    throw new QuipuError("INVALID_ARGUMENT", "a field cannot expire individually; set the expiry on its hash");
  }
  return planCommand(database, ["SET", key, value, ...(words.length === 0 ? ["KEEPTTL"] : words)]);
}

/** Converts an expiry to the options of SET and INCREX. */
export function expiryWords({ expiresInMs, expiresAtMs }: ExpiryBody): readonly string[] {
  if (expiresInMs !== undefined && expiresAtMs !== undefined) {
    throw new QuipuError("INVALID_ARGUMENT", "send either expiresInMs or expiresAtMs, not both");
  }
  if (expiresInMs !== undefined) return ["PX", expiresInMs];
  return expiresAtMs === undefined ? [] : ["PXAT", expiresAtMs];
}

export const planDelete = ({ database, key }: CounterName): Plan => planCommand(database, ["DEL", key]);

/** Plans a command of the Redis protocol that names its keys (`resp/commands/operation-words.ts`). */
export function planCommand(database: number, words: Words, size?: RequestSize): Plan {
  return withWords(words, (encoded) => planOperation(encoded, database, size));
}

/** Returns the keyword and the value of each option that has one. */
export function optionWords(options: Readonly<Record<string, string | undefined>>): readonly string[] {
  return Object.entries(options).flatMap(([keyword, value]) => (value === undefined ? [] : [keyword, value]));
}

/** Calls a parser of the Redis protocol. Throws INVALID_ARGUMENT if it refuses the words. */
export function withWords<Result>(words: Words, parse: (encoded: Uint8Array[]) => Result): Result {
  try {
    return parse(words.map((word) => (typeof word === "string" ? encodeText(word) : word)));
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    throw new QuipuError("INVALID_ARGUMENT", error.text.replace(/^ERR /, ""));
  }
}

/** The result of a change. */
export interface Changed {
  readonly outcome: OutcomeValue;
  /** The counter right after the change or, if the original request used the Redis protocol, as it is now. */
  readonly description: OutcomeValue;
  readonly isReplay: boolean;
  readonly answer: Answer;
}

/**
 * Makes a change. With an idempotency key, it is the same request as that of `Q.ONCE`, so a retry may use either
 * protocol.
 */
export async function makeChange(
  handler: RequestHandler,
  name: CounterName,
  change: Operation,
  headers: ChangeHeaders,
): Promise<Changed> {
  const describe = { type: "describe", database: name.database, key: name.key } as const;
  const guarded = guard(name, change, preconditionOf(headers), fencesOf(headers, name.database));
  const header = headers["idempotency-key"];
  if (header === undefined) {
    const { watches, conditions, atomicity, operations } = asTransaction(guarded);
    const answer = await submit(handler, {
      type: "transaction",
      watches,
      conditions,
      atomicity,
      operations: [...operations, describe],
    });
    return changedOf(fieldsOf("described", done(answer.outcome)), answer);
  }
  const answer = await submit(handler, { ...onceOf(parseIdempotencyKey(header)), describes: true, command: guarded });
  const result = fieldsOf("described", done(answer.outcome));
  const outcome = guarded.type === "transaction" ? onlyOutcome(done(result.outcome)) : result.outcome;
  return changedOf({ ...result, outcome }, answer);
}

function changedOf(
  { outcome, description, isReplay }: NamedResult<"described", OutcomeValue>,
  answer: Answer,
): Changed {
  invariant(description !== undefined, "the outcome of a change has no description");
  return { outcome: done(outcome), description, isReplay: integerText(isReplay) === "1", answer };
}

/** Returns the outcome of the only operation of a transaction. */
function onlyOutcome(outcome: OutcomeValue): OutcomeValue {
  const [only, ...others] = itemsOf(outcome);
  if (only === undefined || others.length > 0) throw unexpected(outcome);
  return only;
}

/**
 * Runs a command with the request's fence, and only once if it has an idempotency key. Throws if the outcome is an
 * error.
 */
async function runCommand(
  { handler, headers, query: { database } }: Call<unknown, InDatabase>,
  words: Words,
): Promise<Answer> {
  const { operation } = planCommand(database, words);
  const conditions = fencesOf(headers, database);
  const fenced: Operation | TransactionCommand =
    conditions.length === 0 ? operation : { ...asTransaction(operation), conditions, atomicity: "all" };
  const key = headers["idempotency-key"];
  const once = key === undefined ? undefined : onceOf(parseIdempotencyKey(key));
  const answer = await (fenced.type === "erase"
    ? eraseCustomer(handler, fenced, once)
    : submit(handler, once === undefined ? fenced : { ...once, command: fenced }));
  if (answer.outcome.type === "error") throw errorOf(answer.outcome);
  return conditions.length === 0 ? answer : { ...answer, outcome: onlyOutcome(answer.outcome) };
}

interface InDatabase {
  readonly database: number;
}

interface CommandRoute<Params, Body, Reply> extends Omit<RouteSchema<Params, InDatabase, Body, Reply>, "method"> {
  /** The default is POST. */
  readonly method?: "PUT" | "DELETE";
  /** Returns the words of the Redis command that the request stands for. */
  readonly words: (call: Call<Params, InDatabase, Body>) => Words;
  /** Converts the outcome of the command to the body of the reply. */
  readonly answer: (answer: Answer, call: Call<Params, InDatabase, Body>) => Frozen<NoInfer<Reply>>;
}

/** Returns a route that runs one Redis command with {@link runCommand}. */
export function commandRoute<Params, Body, Reply>({
  words,
  answer,
  ...schema
}: CommandRoute<Params, Body, Reply>): Route {
  return route<Params, InDatabase, Body, Reply>({
    ...{ method: "POST", querystring: databaseQuery, headers: keyHeader, ...schema },
    handle: async (call) => answer(await runCommand(call, words(call)), call),
  });
}

/** Adds the preconditions. SET has its own conditions, as with `SET … XX` and `NX`. */
function guard(
  { database, key }: CounterName,
  change: Operation,
  { version, exists }: Precondition,
  fences: readonly Condition[],
): Operation | TransactionCommand {
  const watches = version === undefined ? [] : [{ database, key, version }];
  const conditions: readonly Condition[] =
    exists === undefined || change.type === "set"
      ? fences
      : [...fences, { type: "exists", expected: exists, database, key }];
  const wanted = exists ?? version !== undefined;
  const condition = exists === false ? "ifAbsent" : wanted ? "ifPresent" : "always";
  const operation: Operation = change.type === "set" ? { ...change, condition } : change;
  if (watches.length + conditions.length === 0) return operation;
  const atomicity = conditions.length > 0 ? atomicityAlone(operation) : "each";
  return { type: "transaction", watches, conditions, atomicity, operations: [operation] };
}

function asTransaction(command: Operation | TransactionCommand): TransactionCommand {
  if (command.type === "transaction") return command;
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations: [command] };
}

/**
 * Returns the outcome, or throws if nothing was done. nil means that a watched version has changed, or a condition of
 * SET was not met.
 */
function done(outcome: OutcomeValue | undefined): OutcomeValue {
  invariant(outcome !== undefined, "a change has no outcome");
  if (outcome.type === "error") throw errorOf(outcome);
  if (outcome.type === "nil") {
    throw new QuipuError(
      "PRECONDITION_FAILED",
      "the counter does not satisfy If-Match or If-None-Match; read its current version and retry",
    );
  }
  return outcome;
}

// Handles the header `Quipu-Fence: 12 job:7`, with which a request changes something only if fencing token 12 holds the
// lock job:7. It corresponds to `Q.FENCE` in the Redis protocol.

/** Converts the header to a list of at most one condition. `database` is that of the lock. */
export function fencesOf({ "quipu-fence": header }: ChangeHeaders, database: number): readonly Condition[] {
  if (header === undefined) return [];
  const { key, token } = fenceOf(header);
  return [{ type: "locked", database, key, value: token }];
}

/** Parses the lock and the token in the header. */
export function fenceOf(header: string): { readonly key: Uint8Array; readonly token: Int64 } {
  const [, token, name] = /^(\d+) +(\S+)$/.exec(header.trim()) ?? [];
  if (token === undefined || name === undefined) {
    const form = "a fencing token, a space, and the percent-encoded lock name, such as 12 job:7";
    throw new QuipuError("INVALID_ARGUMENT", `Quipu-Fence: expected ${form}`);
  }
  return { key: encodeText(decoded(name)), token: parseInteger(token, "Quipu-Fence") };
}

function decoded(name: string): string {
  try {
    return decodeURIComponent(name);
  } catch {
    throw new QuipuError("INVALID_ARGUMENT", `Quipu-Fence: ${name} is not percent-encoded UTF-8`);
  }
}

export function encodeText(text: string): Uint8Array {
  // A lone surrogate has no UTF-8 encoding. All of them would become the same replacement character, and so name the
  // same counter.
  if (/\p{Surrogate}/u.test(text)) throw new QuipuError("INVALID_ARGUMENT", "the request contains invalid Unicode");
  return encodeUtf8(text);
}

export function parseInteger(text: string, what: string): Int64 {
  const value = int64Parse(encodeUtf8(text));
  if (value === undefined) {
    throw new QuipuError("INVALID_ARGUMENT", `${what}: ${text} is not a signed 64-bit integer`);
  }
  return value;
}

// Handles If-Match and If-None-Match (RFC 9110 §13.1). The ETag of a counter is its version, in quotes.
//
// A proxy that compresses replies changes the tag: nginx and Envoy make it weak (`W/"2-1"`), and Apache and Caddy
// append the encoding (`"2-1-gzip"`). By the RFC, If-Match would then never hold, since a weak tag says that the bytes
// may differ. But our tag identifies the version of a number and not bytes, so a changed tag still names exactly one
// version, and is accepted as that version.

/** The precondition of a request. If both fields are undefined, there is none. */
interface Precondition {
  readonly version?: Position;
  readonly exists?: boolean;
}

/** Matches one of our tags, perhaps with an encoding that a proxy has appended. */
const ourTag = /^([1-8]?\d{1,15})-(\d{1,9})(?:-(?:gzip|br|zstd|deflate))?$/;
/** Matches a list of tags (RFC 9110 §8.8.3), which may have empty elements. */
const tagList = /^[\t ]*(?:(?:W\/)?"[^"]*"[\t ]*)?(?:,[\t ]*(?:(?:W\/)?"[^"]*"[\t ]*)?)*$/;

function preconditionOf(headers: ChangeHeaders): Precondition {
  const { "if-match": ifMatch, "if-none-match": ifNoneMatch } = headers;
  if (ifNoneMatch !== undefined && ifNoneMatch.trim() !== "*") {
    throw new QuipuError(
      "INVALID_ARGUMENT",
      "If-None-Match: writes accept only *, meaning that the counter must not exist; to require a version, use If-Match",
    );
  }
  if (ifMatch === undefined) return ifNoneMatch === undefined ? {} : { exists: false };
  if (ifNoneMatch !== undefined) {
    throw new QuipuError(
      "PRECONDITION_FAILED",
      "If-Match requires the counter to exist, and If-None-Match requires it not to; send only one of them",
    );
  }
  if (ifMatch.trim() === "*") return { exists: true };
  const newest = versionsIn("If-Match", ifMatch).reduce<Position | undefined>(laterOf, undefined);
  if (newest === undefined) {
    throw new QuipuError("INVALID_ARGUMENT", `If-Match: ${ifMatch} is not a counter version, such as "12-1"`);
  }
  // Versions only grow, so only the newest version that the client has seen can be the current one.
  return { version: newest };
}

/** True if the If-None-Match header of a read says that the client already has this version. */
export function isKnown(ifNoneMatch: string | undefined, version: string): boolean {
  if (ifNoneMatch === undefined) return false;
  if (ifNoneMatch.trim() === "*") return true;
  return versionsIn("If-None-Match", ifNoneMatch).some((known) => `${known.lsn}-${known.index}` === version);
}

/** Parses the versions in a list of tags. Foreign tags are ignored, because no counter has them. */
function versionsIn(header: string, list: string): readonly Position[] {
  const tags = tagList.test(list) ? [...list.matchAll(/"([^"]*)"/g)].map(([, tag]) => tag as string) : [];
  if (tags.length === 0) {
    throw new QuipuError("INVALID_ARGUMENT", `${header}: expected versions in quotes, as in "12-1", or *`);
  }
  return tags.flatMap((tag) => {
    const match = ourTag.exec(tag);
    return match === null ? [] : [{ lsn: lsn(Number(match[1])), index: Number(match[2]) }];
  });
}

function laterOf(newest: Position | undefined, version: Position): Position {
  if (newest === undefined || version.lsn > newest.lsn) return version;
  return version.lsn === newest.lsn && version.index > newest.index ? version : newest;
}
