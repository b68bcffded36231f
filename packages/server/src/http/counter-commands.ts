/**
 * Turns HTTP requests into commands, and outcomes into replies.
 *
 * A change also asks for a description, so that the reply has value, version, bounds and expiry right after the change.
 * Preconditions are checked where the change is applied.
 */
import { QuipuError } from "@quipu/core";
import { type Answer, type RequestHandler, submit } from "@quipu/shard";
import {
  type Condition,
  fieldName,
  firstFieldDatabase,
  type Operation,
  operationsOf,
  type OutcomeValue,
  type TransactionCommand,
} from "@quipu/state";
import { type Plan, Refusal } from "@quipu/state/redis";
import { onceOf, parseIdempotencyKey } from "../common/idempotency-key.ts";
import { errorOf, integerText, unexpected } from "../common/outcome-values.ts";
import { planOperation } from "../resp/commands/operation-words.ts";
import { encodeText, parseInteger } from "./encoding.ts";
import { fencesOf } from "./fence.ts";
import { type Precondition, preconditionOf } from "./preconditions.ts";
import type { ChangedReply, ChangeHeaders, CounterReply, ExpiryBody } from "./schemas.ts";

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
export const httpKeyBytesMax = 4096;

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
    throw new QuipuError("INVALID_ARGUMENT", "a field does not expire alone; set the expiry of its hash");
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
export function planCommand(database: number, words: readonly (string | Uint8Array)[]): Plan {
  try {
    return planOperation(
      words.map((word) => (typeof word === "string" ? encodeText(word) : word)),
      database,
    );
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
    const answer = await submit(handler, {
      ...asTransaction(guarded),
      operations: [...operationsOf(guarded), describe],
    });
    const [outcome, description] = itemsOf(answer.outcome, 2) as [OutcomeValue, OutcomeValue];
    return { outcome: done(outcome), description, isReplay: false, answer };
  }
  const answer = await submit(handler, { ...onceOf(parseIdempotencyKey(header)), describes: true, command: guarded });
  const [outcome, description, replayed] = itemsOf(answer.outcome, describedItems) as [
    OutcomeValue,
    OutcomeValue,
    OutcomeValue,
  ];
  const alone = guarded.type === "transaction" ? (itemsOf(outcome, 1)[0] as OutcomeValue) : outcome;
  return {
    outcome: done(alone),
    description,
    isReplay: replayed.type === "integer" && replayed.value === 1,
    answer,
  };
}

/** The number of items in the outcome of a `once` command with `describes`: outcome, description, replayed. */
const describedItems = 3;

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
  const atomicity = conditions.length > 0 ? "all" : "each";
  return { type: "transaction", watches, conditions, atomicity, operations: [operation] };
}

function asTransaction(command: Operation | TransactionCommand): TransactionCommand {
  if (command.type === "transaction") return command;
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations: [command] };
}

function itemsOf(outcome: OutcomeValue, count: number): readonly OutcomeValue[] {
  const whole = done(outcome);
  if (whole.type !== "array" || whole.items.length !== count) throw unexpected(whole);
  return whole.items;
}

/**
 * Returns the outcome, or throws if nothing was done. nil means that a watched version has changed, or a condition of
 * SET was not met.
 */
function done(outcome: OutcomeValue): OutcomeValue {
  if (outcome.type === "error") throw errorOf(outcome);
  if (outcome.type === "nil") {
    throw new QuipuError(
      "PRECONDITION_FAILED",
      "the counter has another version, or does not meet If-Match or If-None-Match; read it again",
    );
  }
  return outcome;
}

/**
 * Builds the reply for a counter. `description` is the outcome of `describe`: nil, or [value, position text, min | nil,
 * max | nil, expiry ms or -1].
 */
export function describeCounter(
  name: CounterName,
  description: OutcomeValue,
  { position, shard }: Pick<Answer, "position" | "shard">,
): CounterReply {
  if (description.type === "nil") throw new QuipuError("NOT_FOUND", `there is no counter ${name.text}`);
  if (description.type === "error") throw errorOf(description);
  if (description.type !== "array") throw unexpected(description);
  const [value, version, minimum, maximum, expiry] = description.items;
  if (value?.type === "bytes") {
    throw new QuipuError("NOT_AN_INTEGER", `${name.text} holds a byte string; read it over the Redis protocol`);
  }
  const expiresAt = integerText(expiry);
  return {
    key: name.text,
    value: integerText(value) ?? "",
    version: versionText(version),
    min: integerText(minimum),
    max: integerText(maximum),
    expiresAtMs: expiresAt === "-1" ? null : expiresAt,
    shard,
    position: String(position),
  };
}

/**
 * The reply to a change after which the counter had `value`. For a repeated request, the counter may have changed
 * since; then the version that belongs to this value is not known any more.
 */
export function describeChange(name: CounterName, value: string, { description, answer }: Changed): ChangedReply {
  const isCounter = description.type === "array" && description.items[0]?.type === "integer";
  if (!isCounter) {
    const nothing = { version: null, min: null, max: null, expiresAtMs: null };
    return { key: name.text, value, ...nothing, shard: answer.shard, position: String(answer.position) };
  }
  const counter = describeCounter(name, description, answer);
  return counter.value === value ? counter : { ...counter, value, version: null };
}

export function versionText(outcome: OutcomeValue | undefined): string {
  return outcome?.type === "bytes" ? new TextDecoder().decode(outcome.value) : "";
}
