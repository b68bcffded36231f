/**
 * All known differences from Redis, and between one shard and several. The generated test accepts only these, and docs/differences.md is
 * made from them (`npm run fuzz -- --write-page`). A row matches as little as possible, so that it hides no other fault.
 */
import { defaultLimits, fieldNameBytes } from "@quipu/counters";
import type { Difference } from "./comparison.ts";
import type { MemoryNode } from "./memory-node.ts";
import { areEqual, isAggregate, isError, type Reply, shown } from "./reply.ts";
import {
  compile,
  headOf,
  keysOf,
  linesOf,
  plain,
  type PlainCommand,
  type Request,
  treeOf,
  type Words,
} from "./request.ts";
import { session } from "./values.ts";

export interface KnownDifference {
  /** `shards`: a cell with several shards differs from one with a single shard. */
  readonly from: "redis" | "shards";
  /** Its heading on the page. */
  readonly subject: string;
  /** Markdown. */
  readonly text: string;
  /** Shows the difference on an empty cell with four shards. A test runs it, so a row cannot outlive its difference. */
  readonly example?: readonly Request[];
  /** Absent: the generated test does not come across this difference. `node` has several shards. */
  matches?(this: void, difference: Difference, node: MemoryNode): boolean;
  /** The two servers may have different states afterwards. */
  readonly changesState?: boolean;
}

/** Redis has a real clock, and a busy machine takes its time. */
export const redisToleranceMs = 200_000;

const command = (line: string): PlainCommand => plain(...line.split(" "));
const commands = (...lines: readonly string[]): PlainCommand[] => lines.map(command);
const multi = (...parts: readonly Request[]): Request => ({ type: "multi", parts });
const lua = (source: string): Request[] => [plain("EVAL", source, "0")];
const script = (ending: string, ...calls: readonly string[]): Request => {
  return { type: "script", name: "EVAL", call: "call", parts: commands(...calls), ending };
};

/** The commands in the request whose names, as the command table has them, are among `names`. */
function named({ request }: Difference, names: string): readonly Words[] {
  const wanted = names.split(" ");
  return treeOf(request).flatMap((part) => (part.type === "plain" && wanted.includes(headOf(part)) ? [part.words] : []));
}

const has = (difference: Difference, names: string): boolean => named(difference, names).length > 0;
const is = ({ request }: Difference, names: string): boolean => names.split(" ").includes(headOf(request));
const fails = (reply: Reply, text: RegExp): boolean => isError(reply) && text.test(reply.text);
const isOverShards = (keys: Words, node: MemoryNode): boolean => new Set(keys.map((key) => node.shardOf(key))).size > 1;
const bothSucceed = ({ reply, expected }: Difference): boolean => !isError(reply) && !isError(expected);

/** The items of an array, in groups of `size`, in an order that does not depend on the given one. */
function sorted({ items }: Reply, size = 1): string {
  const groups = items.flatMap((_, at) => (at % size === 0 ? [items.slice(at, at + size).map(shown).join()] : []));
  return groups.toSorted().join("\n");
}

function differOnlyInOrder({ reply, expected }: Difference, size = 1): boolean {
  return isAggregate(reply) && reply.type === expected.type && sorted(reply, size) === sorted(expected, size);
}

const without = (reply: Reply, at: number): Reply => ({ ...reply, items: reply.items.toSpliced(at, 1) });

const keyOrder = (from: KnownDifference["from"]): Pick<KnownDifference, "from" | "matches"> => ({
  from,
  matches: (difference) => {
    const { reply, expected } = difference;
    if (is(difference, "randomkey")) return reply.type === "$" && expected.type === "$";
    if (is(difference, "keys")) return differOnlyInOrder(difference);
    if (!is(difference, "scan hscan") || !bothSucceed(difference)) return false;
    const [ours, theirs] = [reply.items[1], expected.items[1]];
    const isWhole = (each: Reply): boolean => each.items[0]?.text === "0";
    const isFromStart = named(difference, "scan")[0]?.[1] === "0" || named(difference, "hscan")[0]?.[2] === "0";
    if (!isFromStart || !isWhole(reply) || !isWhole(expected)) return true;
    return ours !== undefined && theirs !== undefined && sorted(ours) === sorted(theirs);
  },
});

const fromShards: readonly KnownDifference[] = [
  {
    from: "shards",
    subject: "Refused",
    text: "The keys of a script must be on one shard, otherwise you get `CROSSSLOT`. Give them the same hash tag: `{order:17}:a`, `{order:17}:b`.",
    example: [script("return r", "INCR a", "INCR b")],
    changesState: true,
    matches: ({ request, reply }, node) =>
      fails(reply, /^CROSSSLOT/) &&
      treeOf(request).some((part) => part.type === "script" && isOverShards(compile(part).keys, node)),
  },
  {
    from: "shards",
    subject: "Refused",
    text: "`DBSIZE`, `KEYS`, `SCAN`, `RANDOMKEY`, `Q.HOLDS`, `Q.LOCKS`, `FLUSHDB` and `FLUSHALL` ask each shard separately, so the reply is not one moment of the whole cell. You cannot use them inside `MULTI` and `Q.ONCE`.",
    example: [multi(command("DBSIZE"))],
    changesState: true,
    matches: (difference) =>
      fails(difference.reply, /DBSIZE/) && has(difference, "dbsize keys scan randomkey q.holds q.locks flushdb flushall"),
  },
  {
    from: "shards",
    subject: "Refused",
    text: "Each operation of a `Q.BATCH` must have its keys on one shard. The SDK sends others as transactions.",
    example: [{ type: "list", words: ["Q.BATCH", session, "1", "1"], parts: commands("MGET a b") }],
    changesState: true,
    matches: (difference, node) =>
      fails(difference.reply, /each operation of a batch names keys of one shard/) &&
      treeOf(difference.request).some((part) => part.type === "plain" && isOverShards(keysOf(part.words), node)),
  },
  {
    ...keyOrder("shards"),
    subject: "Other replies",
    text: "`KEYS` and `SCAN` return the keys in another order, `SCAN` with other cursors, and `RANDOMKEY` chooses another key.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "Each shard counts its own fencing tokens. A token is higher than the earlier ones of its lock, but says nothing about other locks.",
    example: commands("Q.LOCK a 1000", "Q.LOCK b 1000"),
    matches: (difference) => {
      const { reply, expected } = difference;
      const isToken = (each: Reply): boolean => each.type === reply.type && (each.items[0] ?? each).type === ":";
      if (is(difference, "q.lock")) return isToken(reply) && isToken(expected);
      const withoutTokens = (list: Reply): Reply => ({ ...list, items: list.items.map((lock) => without(lock, 1)) });
      return is(difference, "q.locks") && bothSucceed(difference) && sorted(withoutTokens(reply)) === sorted(withoutTokens(expected));
    },
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "Each shard has its own log. So the version in `Q.INFO` is another one, and so are the positions in the replies of `Q.BATCH` and `Q.EVENTS`.",
    example: commands("INCR a", "INCR b", "Q.INFO b"),
    matches: (difference) => {
      const { reply, expected } = difference;
      if (is(difference, "q.info")) return areEqual(without(reply, 3), without(expected, 3));
      const events = (each: Reply): string => (each.items[1]?.items ?? []).map((event) => shown(without(event, 0))).join();
      return is(difference, "q.events") && bothSucceed(difference) && events(reply) === events(expected);
    },
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "`INFO` describes the shards.",
    matches: (difference) => is(difference, "info") && bothSucceed(difference),
  },
];

const fromRedis: readonly KnownDifference[] = [
  {
    from: "redis",
    subject: "Limits",
    text: "A key has at most 65,535 bytes, the key of a hash and a field together 65,529, and a value 1 MiB ([limits](resp.md#limits)).",
    changesState: true,
    matches: ({ request, reply }) => {
      const lengths = linesOf(request).flat().map(({ length }) => length);
      const isNearKeyLimit = Math.max(...lengths) + 40 > defaultLimits.keyBytesMax - fieldNameBytes;
      return isNearKeyLimit && fails(reply, /longer than|exceeds maximum/);
    },
  },
  {
    from: "redis",
    subject: "Hashes",
    text: "`SET`, `SETEX`, `PSETEX`, `MSET` and `RENAME` do not replace a hash: you get `WRONGTYPE`. Delete it first. `RENAME` and `RENAMENX` do not move one either.",
    example: commands("HSET h f 1", "SET h 1"),
    changesState: true,
    matches: (difference) => has(difference, "set setex psetex mset rename renamenx") && fails(difference.reply, /^WRONGTYPE/),
  },
  {
    from: "redis",
    subject: "Hashes",
    text: "If the value of a field is no number, `HINCRBY` and `HINCRBYFLOAT` fail with the texts of `INCRBY` and `INCRBYFLOAT`.",
    example: commands("HSET h f x", "HINCRBY h f 1"),
    matches: ({ reply, expected }) => fails(expected, /^ERR hash value is not/) && fails(reply, /^ERR value is not/),
  },
  {
    from: "redis",
    subject: "Hashes",
    text: "`HGETALL`, `HKEYS` and `HVALS` return the fields in alphabetical order.",
    example: commands("HSET h z 1 a 2", "HVALS h"),
    matches: (difference) => is(difference, "hgetall hkeys hvals") && differOnlyInOrder(difference, is(difference, "hgetall") ? 2 : 1),
  },
  {
    ...keyOrder("redis"),
    subject: "Keys",
    text: "`SCAN` returns up to 512 keys more than `COUNT`, and fewer if keys are long or `COUNT` is above 10,000. It returns each key that exists the whole time exactly once. You can continue with a cursor on another node or after a restart. The order of keys is another one, also in `KEYS` and `HSCAN`.",
  },
  {
    from: "redis",
    subject: "Expiry",
    text: "Lifetimes count from the time of the record in the log.",
    matches: (difference) => {
      const { reply, expected } = difference;
      const tolerance = is(difference, "pttl pexpiretime") ? redisToleranceMs : redisToleranceMs / 1_000;
      const [ours, theirs] = [Number(reply.text), Number(expected.text)];
      return is(difference, "ttl pttl expiretime pexpiretime") && ours > 0 && theirs > 0 && Math.abs(ours - theirs) <= tolerance;
    },
  },
  {
    from: "redis",
    subject: "Server",
    text: "Connections have other ids, in `HELLO` and `CLIENT ID`.",
    matches: (difference) => is(difference, "hello") && areEqual(without(difference.reply, 7), without(difference.expected, 7)),
  },
  {
    from: "redis",
    subject: "Scripts",
    text: "Scripts cannot call `HSTRLEN`, `HSCAN` and `OBJECT`.",
    example: [script("return r", "HSTRLEN h f")],
    changesState: true,
    matches: (difference) =>
      fails(difference.reply, /^ERR Unknown Redis command/) &&
      has(difference, "hstrlen hscan object|encoding object|refcount object|idletime object|freq"),
  },
];

export const knownDifferences: readonly KnownDifference[] = [...fromShards, ...fromRedis];
