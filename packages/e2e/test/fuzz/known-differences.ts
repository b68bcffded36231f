/**
 * All known differences from Redis, and between one shard and several. The generated test accepts only these, and
 * docs/reference/differences.md is made from them (`npm run fuzz -- --write-page`). A row matches as little as possible, so that
 * it hides no other fault.
 */
import { defaultLimits, fieldNameBytes } from "@quipu/state";
import type { Difference } from "./comparison.ts";
import { areEqual, isAggregate, isError, type Reply, shown } from "./reply.ts";
import { headOf, plain, type PlainCommand, type Request, type Script, treeOf, type Words } from "./request.ts";
import { session } from "./values.ts";

/** The information that a row can use besides the request and the replies. */
export interface Context {
  /** See `Scenario.isLarge`. */
  readonly isLarge: boolean;
  /** The scenario has a field or a value of a hash that is too long for Redis to keep the order. */
  readonly hasLongFields: boolean;
}

export interface KnownDifference {
  /** `shards`: a cluster with several shards differs from one with a single shard. */
  readonly from: "redis" | "shards";
  /** Its heading on the page. */
  readonly subject: string;
  /** Markdown. */
  readonly text: string;
  /**
   * Shows the difference on an empty cluster with four shards. A test runs it, so a row cannot outlive its difference.
   */
  readonly example?: readonly Request[];
  /** Absent: the generated test does not come across this difference. */
  matches?(this: void, difference: Difference, context: Context): boolean;
  /** The two servers may have different states afterwards. */
  readonly changesState?: boolean;
}

/** Redis has a real clock, and a busy machine takes its time. */
export const redisToleranceMs = 200_000;

/** True if a repeated request gets INDOUBT, and its first reply was too long to be stored over shards. */
export function isTooLongToRepeat(reply: Reply, first: Reply): boolean {
  const sizeOf = ({ text, items }: Reply): number => items.reduce((sum, item) => sum + sizeOf(item), text.length);
  return fails(reply, /^INDOUBT/) && sizeOf(first) >= 3 * 2 ** 20;
}

const command = (line: string): PlainCommand => plain(...line.split(" "));
const commands = (...lines: readonly string[]): PlainCommand[] => lines.map(command);
const multi = (...parts: readonly Request[]): Request => ({ type: "multi", parts });
const lua = (source: string): Request[] => [plain("EVAL", source, "0")];
const script = (ending: string, ...calls: readonly string[]): Script => {
  return { type: "script", name: "EVAL", call: "call", parts: commands(...calls), ending };
};

/** The commands in the request whose names, as the command table has them, are among `names`. */
function named({ request }: Difference, names: string): readonly Words[] {
  const wanted = names.split(" ");
  return treeOf(request).flatMap((part) =>
    part.type === "plain" && wanted.includes(headOf(part)) ? [part.words] : [],
  );
}

const has = (difference: Difference, names: string): boolean => named(difference, names).length > 0;
const is = ({ request }: Difference, names: string): boolean => names.split(" ").includes(headOf(request));
const fails = (reply: Reply, text: RegExp): boolean => isError(reply) && text.test(reply.text);
const bothSucceed = ({ reply, expected }: Difference): boolean => !isError(reply) && !isError(expected);

/** The items of an array, in groups of `size`, in an order that does not depend on the given one. */
function sorted({ items }: Reply, size = 1): string {
  const groups = items.flatMap((_, at) =>
    at % size === 0
      ? [
          items
            .slice(at, at + size)
            .map(shown)
            .join(),
        ]
      : [],
  );
  return groups.toSorted().join("\n");
}

function differOnlyInOrder({ reply, expected }: Difference, size = 1): boolean {
  return isAggregate(reply) && reply.type === expected.type && sorted(reply, size) === sorted(expected, size);
}

const without = (reply: Reply, at: number): Reply => ({ ...reply, items: reply.items.toSpliced(at, 1) });

const withoutVersions = (reply: Reply): Reply =>
  /^\d+-\d+$/.test(reply.text) ? { ...reply, text: "" } : { ...reply, items: reply.items.map(withoutVersions) };

/** Walks that cover all keys in one reply must have the same keys. */
function differInChoiceOfKeys(difference: Difference): boolean {
  const { reply, expected } = difference;
  if (is(difference, "randomkey")) return reply.type === "$" && expected.type === "$";
  if (is(difference, "keys")) return differOnlyInOrder(difference);
  if (!is(difference, "scan hscan sscan q.rule|scan q.windowscan") || !bothSucceed(difference)) return false;
  const [ours, theirs] = [reply.items[1], expected.items[1]];
  const isWhole = (each: Reply): boolean => each.items[0]?.text === "0";
  const isFromStart =
    named(difference, "scan q.windowscan")[0]?.[1] === "0" ||
    named(difference, "hscan sscan q.rule|scan")[0]?.[2] === "0";
  if (!isFromStart || !isWhole(reply) || !isWhole(expected)) return true;
  return ours !== undefined && theirs !== undefined && sorted(ours) === sorted(theirs);
}

function hasValidScanOptions(words: Words): boolean {
  return words.slice(3).every((word, at, options) => {
    const value = options[at + 1];
    if (at % 2 === 1) return true;
    return value !== undefined && (/^match$/i.test(word) || (/^count$/i.test(word) && /^[1-9]\d{0,17}$/.test(value)));
  });
}

function differInRandomFields(difference: Difference): boolean {
  const { reply, expected } = difference;
  return (
    is(difference, "hrandfield") &&
    bothSucceed(difference) &&
    reply.type === expected.type &&
    reply.items.length === expected.items.length
  );
}

const fromShards: readonly KnownDifference[] = [
  {
    from: "shards",
    subject: "Refused",
    text: "A standby cluster refuses `EVAL_RO` and linearizable reads with keys on several shards, because it cannot show one moment of them.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "Each shard checks the [limits in bytes](resp.md#limits) for its own part of a transaction, with some bytes more for each command. So one that is too large for one shard may succeed on several, and one that barely fits may fail. If its reply has more than 16 MiB, it may be refused as a whole, where one shard refuses only the commands whose replies do not fit.",
    changesState: true,
    matches: ({ reply }, { isLarge }) => isLarge && fails(reply, /is longer than the limit|bytes in the log/),
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "If the reply to a transaction over several shards has more than 3 MiB (1 MiB for a script), it is not stored. A repetition with its idempotency key changes nothing, and gets `INDOUBT`. A `Q.BATCH` whose replies from all shards have more than 64 MiB is executed, and gets `INDOUBT`.",
    matches: ({ reply, expected }) => isTooLongToRepeat(reply, expected),
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "A node without a replica of a shard fetches about 24 MiB of replies from it at once. If pipelines ask for more, further replies of more than 256 bytes become `OVERLOADED` or `INDOUBT`. It refuses a read whose keys have more than 8 MiB.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "`DBSIZE`, `KEYS`, `SCAN`, `RANDOMKEY`, `Q.WINDOWSCAN`, `Q.HOLDS`, `Q.LOCKS`, `Q.RULE LIST`, `FLUSHDB` and `FLUSHALL` ask each shard separately, also in a `MULTI`. So the reply is not one moment of the whole cluster.",
  },
  {
    from: "shards",
    matches: (difference) =>
      (!is(difference, "hscan sscan") && differInChoiceOfKeys(difference)) || differInRandomFields(difference),
    subject: "Other replies",
    text: "`KEYS`, `SCAN` and `Q.WINDOWSCAN` return the keys in another order, the last two with other cursors, and `RANDOMKEY` and `HRANDFIELD` make other choices.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "A script or `RENAME` over shards keeps its keys to itself for four log writes, so one connection gets about a hundred a second on the same key. Scripts of different connections share these writes, unless they are in a `MULTI` or under `Q.ONCE`. If one of them has to wait for a key, the others wait too. It gets `TRYAGAIN` if it has waited for 10 seconds, and so may a `MULTI` in which hundreds of them alternate with other changes of their keys. Nothing is changed then. Give the keys the same hash tag.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "Each shard counts the [steps](resp.md#steps) of its own part of a request. So a `MULTI` or `KEYS` that has too few steps on one shard may succeed on several. Commands on large holds take somewhat more steps there. Each script over shards copies its hashes, so those of one `MULTI` may have about 20,000 fields together. If the steps or the size of the reply run out in the middle of a command whose keys are on several shards, the whole `MULTI` is refused.",
    changesState: true,
    matches: ({ request, reply, expected, around }, { isLarge }) =>
      isLarge
        ? [reply, expected].some((each) => fails(each, /takes too many steps|is longer than the limit/))
        : fails(expected, /takes too many steps/) &&
          treeOf(around[0] ?? request).some((part) => part.type === "script" && part.ending.includes("while true")),
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "Each shard has its own log. So the version in `Q.INFO` and `Q.CUSTOMER` is another one, and so are the positions in the replies of `Q.BATCH` and `Q.EVENTS`.",
    example: commands("INCR a", "INCR b", "Q.INFO b"),
    matches: (difference) => {
      const { reply, expected } = difference;
      if (is(difference, "q.info")) return areEqual(without(reply, 3), without(expected, 3));
      if (is(difference, "q.customer")) return areEqual(withoutVersions(reply), withoutVersions(expected));
      const events = (each: Reply): string =>
        (each.items[1]?.items ?? []).map((event) => shown(without(event, 0))).join();
      return is(difference, "q.events") && bothSucceed(difference) && events(reply) === events(expected);
    },
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "For the [limits of a user](../operate/configuration.md#limits-of-users), each part of a hold over several shards counts as a hold, and a session is new to each shard that it has not used yet.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "[Messages](resp.md#publish-and-subscribe) on different channels may overtake each other. Those of a script keep their order only with messages from the slot of its first key.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "When a hold expires, counters in other slots than its id get their amounts back up to a second later.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "An addition that does not fit waits for the open transactions that add to its counter. If their node has died and this takes more than 5 seconds, you get `CONFLICT` and nothing is changed.",
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "Each shard remembers only its own part of a `Q.BATCH`. If you use the number of a batch again for other operations, only shards that had a part of the first one refuse it. Others apply their part; if both happens, you get `INDOUBT`. The SDK never does this.",
    example: commands(`Q.BATCH ${session} 1 1 INCR a`, `Q.BATCH ${session} 1 1 INCR b`),
    changesState: true,
    matches: (difference) => is(difference, "q.batch") && fails(difference.expected, /^IDEMPOTENCYMISMATCH/),
  },
  {
    from: "shards",
    subject: "Other replies",
    text: "`INFO` describes the shards, and `CLIENT LIST` and `CLIENT INFO` show other sizes of buffers.",
    matches: (difference) => is(difference, "info client|list client|info") && bothSucceed(difference),
  },
];

type Row = Omit<KnownDifference, "from" | "subject">;

const about = (subject: string, rows: readonly Row[]): readonly KnownDifference[] =>
  rows.map((row) => ({ ...row, from: "redis", subject }));

const errors = about("Errors", [
  {
    text: "New conditions have a new first word: `OUTOFBOUNDS`, `OVERLOADED` (certainly not executed), `INDOUBT` (perhaps executed), `SERVERERROR` (certainly not executed; an operator has to repair something) and [others](errors.md).",
  },
  {
    text: "A node replies `LOADING` until it can serve. `HELLO`, and `AUTH` of anyone but the admin, get their reply only then. A node of a cluster may have to wait for other nodes.",
  },
  {
    text: "A connection has 10 seconds [to log in](../operate/configuration.md#before-the-login). `NOPERM` names the user and the key.",
  },
  {
    text: "`FLUSHALL` and `FLUSHDB` reply `NOPERM` unless you start the server with `--allow-flush`. They also delete counters under `ONLYUP`, whose numbers then start again. Rules stay.",
  },
  {
    text: "A key has at most 65,535 bytes, the key of a hash and a field together 65,529, and a value 1 MiB. There are [more limits](resp.md#limits).",
    changesState: true,
    matches: (difference) => {
      const { request, reply, expected } = difference;
      const isTooLong = request.type === "script" || Number(expected.text) > defaultLimits.valueBytesMax;
      if (has(difference, "append") && isTooLong && fails(reply, /^ERR The value is longer/)) return true;
      const words = treeOf(request).flatMap((part) => (part.type === "plain" ? part.words : []));
      const [longest = 0, second = 0] = words.map(({ length }) => length).toSorted((left, right) => right - left);
      if (longest > defaultLimits.keyBytesMax && fails(reply, /key that is not in KEYS/)) return true;
      return (
        longest + second > defaultLimits.keyBytesMax - fieldNameBytes && fails(reply, /longer than|exceeds maximum/)
      );
    },
  },
]);

const missing = about("Missing", [
  { text: "Quipu has no lists and streams.", example: commands("LPUSH l a") },
  {
    text: "Quipu has only [these commands](commands.md): no `SETRANGE`, `COPY`, `MOVE`, `DUMP`, `SORT` or `FUNCTION`, and none for bits, HyperLogLog or geodata.",
    example: commands("SETRANGE a 0 1"),
  },
  {
    text: "`OBJECT IDLETIME` and `CLIENT TRACKING ON` are errors.",
    example: commands("SET a 1", "OBJECT IDLETIME a"),
    matches: (difference) => has(difference, "object|idletime") && fails(difference.reply, /^ERR idle times/),
  },
]);

const objects = about("Objects", [
  {
    text: "`OBJECT REFCOUNT` is always 1: Quipu shares no small integers.",
    example: commands("SET a 1", "OBJECT REFCOUNT a"),
    matches: (difference) =>
      is(difference, "object|refcount") && difference.reply.text === "1" && difference.expected.type === ":",
  },
  {
    text: "`OBJECT ENCODING` tells how Redis would store a new key with this value, not how the value came about. A set or sorted set is a `listpack` while Quipu stores it as one value.",
    example: commands("SET a 1", "APPEND a 1", "OBJECT ENCODING a"),
    matches: (difference) => {
      const encodings = [difference.reply.text, difference.expected.text];
      return (
        is(difference, "object|encoding") &&
        [/^(int|embstr|raw)$/, /^(listpack|hashtable|intset|skiplist)$/].some((kind) =>
          encodings.every((each) => kind.test(each)),
        )
      );
    },
  },
]);

const numbers = about("Numbers", [
  {
    text: "`INCRBYFLOAT` and `HINCRBYFLOAT` add decimal numbers exactly, where Redis rounds to about 19 digits.",
    example: commands("SET a -9223372036854775808", "INCRBYFLOAT a 1.25"),
    changesState: true,
    matches: (difference) => {
      const [ours, theirs] = [Number(difference.reply.text), Number(difference.expected.text)];
      // The exact sum has a fraction, so a later addition of the script fails.
      const hasLongStep = named(difference, "incrbyfloat hincrbyfloat").some((words) =>
        /\d{19}/.test(words.at(-1) ?? ""),
      );
      if (difference.request.type === "script" && hasLongStep && fails(difference.reply, /value is not an integer/))
        return true;
      const isText = difference.reply.type === "$" && difference.expected.type === "$";
      return (
        is(difference, "incrbyfloat hincrbyfloat") &&
        isText &&
        Math.abs(ours - theirs) <= 1e-15 * Math.max(1, Math.abs(ours))
      );
    },
  },
  {
    text: "Their numbers must be decimal. For hexadecimal or infinite numbers you get an error, or another one than in Redis.",
    example: commands("INCRBYFLOAT a 0x10"),
    changesState: true,
    matches: (difference) => {
      const steps = named(difference, "incrbyfloat hincrbyfloat").map((words) => words.at(-1) ?? "");
      const { reply, expected } = difference;
      if (steps.some((step) => /^(0x|inf)/.test(step))) return fails(reply, /not a valid float|NaN or Infinity/);
      // The stored value is such a number.
      return (
        steps.length > 0 && fails(reply, /not a (valid )?float/) && !fails(expected, /^WRONGTYPE|not a (valid )?float/)
      );
    },
  },
  {
    text: "If `HINCRBYFLOAT` gets a key of another type and an invalid increment of more than 64 bytes, the error is about the key.",
    example: commands("SET a 1", `HINCRBYFLOAT a f ${"x".repeat(65)}`),
    matches: (difference) =>
      fails(difference.reply, /^WRONGTYPE/) &&
      fails(difference.expected, /not a valid float/) &&
      named(difference, "hincrbyfloat").some((words) => (words[3] ?? "").length > 64),
  },
]);

const hashes = about("Hashes", [
  {
    text: "`RENAME` copies a hash, set or sorted set, so it refuses one of more than 1 MiB: about 10,000 short fields or members.",
    changesState: true,
    matches: ({ reply }, { hasLongFields }) => hasLongFields && fails(reply, /^ERR RENAME can move/),
  },
  {
    text: "`HRANDFIELD` makes other random choices. In a hash of more than 1,024 fields, those of one reply are not independent. A negative count costs [steps](resp.md#steps).",
    matches: differInRandomFields,
  },
  {
    text: "`HSCAN` and `SSCAN` refuse invalid options even if the key is missing or has another type.",
    example: commands("HSCAN absent 0 COUNT 0"),
    matches: (difference) =>
      has(difference, "hscan sscan") &&
      fails(difference.reply, /^ERR (syntax|value is not an integer)/) &&
      (fails(difference.expected, /^WRONGTYPE/) ||
        shown(difference.expected) === '["0", []]' ||
        // In Redis the script goes on, and may end in any way.
        (difference.request.type === "script" && !named(difference, "hscan sscan").every(hasValidScanOptions))),
  },
  {
    text: "`HSCAN` has the option `NOVALUES` of Redis 7.4.",
    example: commands("HSET h f 1", "HSCAN h 0 NOVALUES"),
    matches: (difference) =>
      fails(difference.expected, /^ERR syntax/) &&
      named(difference, "hscan").some((words) => words.includes("NOVALUES")),
  },
  {
    text: "`HGETALL`, `HKEYS` and `HVALS` return up to 512 fields in the order of insertion, and more in alphabetical order. Redis has no order for those, nor if a field or value has more than 64 bytes.",
    matches: (difference, { hasLongFields }) =>
      hasLongFields &&
      is(difference, "hgetall hkeys hvals") &&
      differOnlyInOrder(difference, is(difference, "hgetall") ? 2 : 1),
  },
]);

/** The reply with each double of RESP3 in one form, and without the sign of a zero. */
const withPlainScores = ({ type, text, items }: Reply): Reply => ({
  type,
  text: type === "," || text === "-0" ? `${Number(text.replace("inf", "Infinity"))}` : text,
  items: items.map(withPlainScores),
});

const sets = about("Sets and sorted sets", [
  {
    text: "Quipu has only [the commands](commands.md#sorted-set) that limiters, locks and leaderboards use: none that pop, block, move or combine, and no `ZSCAN`, `ZMSCORE`, `ZRANDMEMBER`, `ZRANGEBYLEX`, `ZLEXCOUNT`, `ZREMRANGEBYLEX`, `SMISMEMBER` or `SRANDMEMBER`.",
    example: commands("ZPOPMIN z"),
  },
  {
    text: "A member has at most 16 KiB, and a set 10,000,000 members. Commands on many members cost [steps](resp.md#sets-and-sorted-sets).",
    changesState: true,
    matches: ({ reply }) => fails(reply, /^ERR a member can be at most/),
  },
  {
    text: "`SMEMBERS` and `SSCAN` have another order, unless all members are integers below 2^52.",
    matches: (difference) => is(difference, "smembers") && differOnlyInOrder(difference),
  },
  {
    text: "In RESP3, a score has the fewest digits that give the same number. The score `-0` is stored as 0 also in a large sorted set.",
    matches: ({ request, reply, expected }) =>
      headOf(request).startsWith("z") && areEqual(withPlainScores(reply), withPlainScores(expected)),
  },
  {
    text: "`BYLEX` returns other members if the scores are not all the same. Redis does not define that case.",
    matches: (difference) =>
      bothSucceed(difference) && is(difference, "zrange") && named(difference, "zrange").flat().includes("BYLEX"),
  },
]);

const expiry = about("Keys and expiry", [
  {
    text: "`SCAN` returns up to 512 keys more than `COUNT`, and fewer if keys are long or `COUNT` is above 10,000. It returns each key that exists the whole time exactly once. You can continue with a cursor on another node or after a restart. `KEYS`, `SCAN` and `HSCAN` have another order, and other cursors.",
    matches: differInChoiceOfKeys,
  },
  {
    text: "Negative cursors are errors.",
    example: commands("SCAN -1"),
    matches: (difference) =>
      fails(difference.reply, /^ERR invalid cursor/) &&
      named(difference, "scan hscan sscan").some((words) => words.slice(1, 3).some((word) => /^[-+ \0]|^$/.test(word))),
  },
  {
    text: "Invalid expiry times are errors even if the key does not exist. So are times of about ±2^63 ms. A time above 2^52 ms, which is 142,000 years, is shortened to that.",
    example: commands("GETEX absent EXAT -1"),
    changesState: true,
    matches: (difference) => {
      const { reply, expected } = difference;
      const isHuge = (word: string): boolean => Math.abs(Number(word)) >= 2 ** 63 / 1_000;
      if (fails(reply, /^ERR (invalid expire time in 'getex'|value is not an integer)/) && has(difference, "getex")) {
        if (expected.type === "_" || fails(expected, /^WRONGTYPE/) || difference.request.type === "script") return true;
      }
      return (
        fails(reply, /^ERR invalid expire time/) &&
        treeOf(difference.request).some((part) => part.type === "plain" && part.words.some(isHuge))
      );
    },
  },
  {
    text: "Lifetimes count from the time of the record in the log, not from the moment at which the command runs.",
    matches: (difference) => {
      const { reply, expected } = difference;
      const tolerance = is(difference, "pttl pexpiretime") ? redisToleranceMs : redisToleranceMs / 1_000;
      const [ours, theirs] = [Number(reply.text), Number(expected.text)];
      return (
        is(difference, "ttl pttl expiretime pexpiretime") &&
        ours > 0 &&
        theirs > 0 &&
        Math.abs(ours - theirs) <= tolerance
      );
    },
  },
]);

const transactions = about("Transactions", [
  {
    text: "Inside `MULTI` you cannot use `HELLO`, `AUTH`, `CLIENT REPLY`, `SUBSCRIBE` and `Q.BATCH`, and `Q.ONCE` only with `EXEC`.",
    example: [multi(command("HELLO"))],
  },
  {
    text: "After `WATCH` of a key that does not exist, `EXEC` can return nil although the key did not change: with a chance of 1 in 16,384 for each other key that is deleted in between. Retry, as after any nil.",
  },
  {
    text: "In a `MULTI`, up to 16 commands on whole databases (`DBSIZE`, `KEYS`, `SCAN`, `RANDOMKEY`) can stand before and after the commands on keys and the scripts, but not between them. `FLUSHDB`, `FLUSHALL` and `SCRIPT FLUSH` cannot be together with those, or with `WATCH`. Otherwise `EXEC` replies `EXECABORT`, because several shards could not do it.",
    example: [multi(...commands("INCR a", "DBSIZE", "INCR a"))],
    changesState: true,
    matches: (difference) =>
      fails(difference.reply, /^EXECABORT .* whole databases/) &&
      has(difference, "dbsize keys scan randomkey flushdb flushall script|flush"),
  },
  { text: "In a `MULTI`, `EXEC` checks the rights on keys, not each command." },
  {
    text: "If a `MULTI` calls an unknown script, `EXEC` replies `NOSCRIPT` and does none of its commands.",
    example: [multi(command("INCR a"), command(`EVALSHA ${"0".repeat(40)} 0`))],
    changesState: true,
    matches: ({ reply, expected }) =>
      fails(reply, /^NOSCRIPT/) && expected.items.some((item) => fails(item, /^NOSCRIPT/)),
  },
]);

const channels = about("Channels", [
  {
    text: "`PUBLISH` is a write: it needs a majority, and does not work while the node is loading. In a script it returns 0. See [channels](resp.md#publish-and-subscribe).",
  },
  {
    text: "A message has at most 64 KiB, and its channel 4 KiB. Clients cannot publish keyspace notifications.",
    example: commands("PUBLISH __keyspace@0__:a del"),
    changesState: true,
    matches: ({ reply }) => fails(reply, /the (channel|message) is longer|only the server can publish/),
  },
]);

const notifications = about("Keyspace notifications", [
  {
    text: "`CONFIG SET notify-keyspace-events` is accepted, and changes nothing: you get what you subscribe to, also with `PSUBSCRIBE *`.",
  },
  {
    text: "A `MULTI` or a script sends one message for each key, that of its last write, even if only an earlier one had an effect. If that is `EXPIRE`, the write before it sends one too, unless it is a `SET` with a condition. A key that it creates and deletes sends none. `HDEL` of the last field sends only `del`.",
  },
]);

const scripts = about("Scripts", [
  // The comparison with Redis stops at a script that has failed, and copies the keys to Redis (run.ts).
  {
    text: "A script that fails changes nothing, and its steps are limited: see [Scripts](resp.md#scripts), with further details of Lua.",
    changesState: true,
    matches: ({ request, around, reply }) =>
      fails(reply, /takes too many steps/) &&
      treeOf(around[0] ?? request).some(
        (part) => part.type === "plain" && part.words.some(({ length }) => length > 1e6),
      ),
  },
  {
    text: "A syntax error at a zero byte names that byte.",
    example: [plain("SCRIPT", "LOAD", "\0")],
    matches: (difference) =>
      [difference.reply, difference.expected].every((reply) => fails(reply, /^ERR Error compiling script/)) &&
      named(difference, "script|load").some((words) => words.includes("\0")),
  },
  {
    text: "A connection knows a script from when it has sent the `EVAL`, even if that is refused or its `MULTI` is not executed. Others may know it then too. After another connection's `SCRIPT FLUSH`, it may still know the script.",
    example: [
      command("WATCH a"),
      command("INCR a"),
      multi(plain("EVAL", "return 1", "0")),
      command("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0"),
    ],
    changesState: true,
    matches: (difference) =>
      (is(difference, "evalsha evalsha_ro") && fails(difference.expected, /^NOSCRIPT/)) ||
      (is(difference, "script|exists") &&
        bothSucceed(difference) &&
        difference.expected.items.every(({ text }, at) => text <= (difference.reply.items[at]?.text ?? ""))),
  },
  { text: "A script can use only the keys that it names in `KEYS`.", example: lua("return redis.call('GET', 'a')") },
  {
    text: "Scripts cannot call commands on whole databases, such as `KEYS` and `SCAN`.",
    example: lua("return redis.call('KEYS', '*')"),
  },
  {
    text: "The error for an unknown command in a script names the command.",
    example: lua("return redis.call('NONE')"),
    matches: ({ reply, expected }) => [reply, expected].every((each) => fails(each, /^ERR Unknown Redis command/)),
  },
  {
    text: "If a read-only script calls a command that writes, with invalid arguments, the error is about the arguments. It may call `GETEX` without options.",
    example: [{ ...script("return r", "INCRBY a x"), name: "EVAL_RO" }],
    matches: (difference) =>
      fails(difference.expected, /^ERR Write commands are not allowed/) &&
      (fails(difference.reply, /^ERR/) || named(difference, "getex").some(({ length }) => length === 2)),
  },
  { text: "There is no `cmsgpack`.", example: lua("return cmsgpack.pack(1)") },
  {
    text: "`cjson` has `encode`, `decode` and `null`, but no settings.",
    example: lua("return cjson.encode_max_depth()"),
  },
  {
    text: "`pairs` and `cjson.encode` take the keys of a table in the order in which they were added.",
    example: lua("return cjson.encode({c = 1, b = 2, a = 3})"),
  },
  {
    text: "There are no `redis.acl_check_cmd`, `redis.breakpoint`, `gcinfo` and `table.setn`.",
    example: lua("return type(gcinfo)"),
  },
  {
    text: "About 200 calls can run inside each other. Tail calls do not count.",
    example: lua("local function f(n) if n == 0 then return 0 end return 1 + f(n - 1) end return f(5000)"),
  },
  {
    text: "The clock of `TIME` has milliseconds. The microseconds count the calls within one: for each port of a node, and [in scripts](resp.md#scripts) for each key. So two nodes can give clients the same time.",
  },
  { text: "NaN is always written `-nan`.", example: lua("return tostring(tonumber('nan'))") },
  { text: "`0` and `-0` in one script stay different constants.", example: lua("local a = 0 return tostring(-0)") },
  { text: "`tonumber` does not stop at a zero byte.", example: lua("return tonumber('a\\0b', 16)") },
  { text: "`string.format` ignores `#` in `%g`.", example: lua("return string.format('%#.0g', 2)") },
  { text: "`next` returns nil for a key that the table does not have.", example: lua("return next({}, 1)") },
  { text: "An error that is a function has another text.", example: lua("error(type)") },
  { text: "An error that is only a line break becomes a space.", example: lua("return {err = '\\n'}") },
  {
    text: "If the keys of a script are in several slots, they may have [512 KiB together](resp.md#scripts). Otherwise it gets `CROSSSLOT`, and changes nothing.",
    example: [
      plain("EVAL", "redis.call('SET', KEYS[1], string.rep('x', 600000))", "1", "a"),
      plain("EVAL", "return 1", "2", "a", "b"),
    ],
    matches: ({ reply }) => fails(reply, /^CROSSSLOT the keys of this script are in several slots/),
    changesState: true,
  },
]);

const server = about("Server", [
  {
    text: "`AUTH token` finds the user by the token. `ACL` has `WHOAMI` and `LIST`; `quipu user` changes [users](../operate/configuration.md#users).",
  },
  { text: "`WAIT` returns 0. You do not need it: every acknowledged change is durable." },
  {
    text: "`CONFIG SET` changes `slowlog-log-slower-than`, `slowlog-max-len`, `latency-monitor-threshold` and `notify-keyspace-events`, until the server stops and only for the port on which you send it. For other settings it accepts only the current value.",
  },
  { text: "`COMMAND INFO` has no tips." },
  {
    text: "`INFO errorstats` counts the errors of scripts as `ERR`, whatever their first word.",
  },
  {
    text: "Commands about the server, such as `INFO` and `CLIENT LIST`, cover one node and one port. Each port counts the ids of its connections.",
    matches: (difference) =>
      is(difference, "hello") && areEqual(without(difference.reply, 7), without(difference.expected, 7)),
  },
]);

export const knownDifferences: readonly KnownDifference[] = [
  fromShards,
  errors,
  missing,
  objects,
  numbers,
  hashes,
  sets,
  expiry,
  transactions,
  channels,
  notifications,
  scripts,
  server,
].flat();
