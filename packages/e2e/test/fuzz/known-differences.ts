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
  /** A record removes so few expired keys that others wait behind them. */
  readonly hasBacklogs: boolean;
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

/** The id of an allowance's reserve ends with the position at which it was made. */
const withoutPositions = (reply: Reply): Reply => ({
  ...reply,
  text: reply.text.replace(/(^|:reserve@)\d+-\d+$/, "$1"),
  items: reply.items.map(withoutPositions),
});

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
    subject: "Rejected requests",
    text: "A standby cluster rejects cross-shard `EVAL_RO` and cross-shard linearizable reads.",
  },
  {
    from: "shards",
    subject: "Different results",
    text: "Each shard applies the [size limits](resp.md#limits) to its own part of a transaction, so a request near a limit can succeed or fail differently.",
    changesState: true,
    matches: ({ reply }, { isLarge }) => isLarge && fails(reply, /is longer than the limit|bytes in the log/),
  },
  {
    from: "shards",
    subject: "Different results",
    text: "A cross-shard reply over 3 MiB (1 MiB for a script) isn't stored, so an idempotent retry changes nothing and gets `INDOUBT`. A `Q.BATCH` with over 64 MiB of replies runs, but gets `INDOUBT`.",
    matches: ({ reply, expected }) => isTooLongToRepeat(reply, expected),
  },
  {
    from: "shards",
    subject: "Different results",
    text: "A node without a local replica fetches about 24 MiB of replies at a time. Beyond that, replies over 256 bytes become `OVERLOADED` or `INDOUBT`. It rejects reads with over 8 MiB of keys.",
  },
  {
    from: "shards",
    subject: "Different results",
    text: "`DBSIZE`, `KEYS`, `SCAN`, `RANDOMKEY`, `Q.WINDOWSCAN`, `Q.HOLDS`, `Q.LOCKS`, `Q.RULE LIST`, `FLUSHDB` and `FLUSHALL` aren't atomic across shards, even in `MULTI`.",
  },
  {
    from: "shards",
    matches: (difference) =>
      (!is(difference, "hscan sscan") && differInChoiceOfKeys(difference)) || differInRandomFields(difference),
    subject: "Different results",
    text: "Key order, scan cursors and random choices differ.",
  },
  {
    from: "shards",
    subject: "Different results",
    text: "As in Redis, `DBSIZE` counts expired keys until they're removed. Each shard removes them at its own pace.",
    matches: (difference, { hasBacklogs }) => hasBacklogs && is(difference, "dbsize") && bothSucceed(difference),
  },
  {
    from: "shards",
    subject: "Different results",
    text: "A cross-shard script or `RENAME` reserves its keys for four log writes, which limits a connection to about 100 per second on one key. After waiting 10 seconds, it fails with `TRYAGAIN`. Use a hash tag to avoid this.",
  },
  {
    from: "shards",
    subject: "Different results",
    text: "Each shard has its own [step budget](resp.md#steps). If a cross-shard command runs out of steps or reply space, its whole `MULTI` is rejected. Cross-shard scripts in one `MULTI` can use about 20,000 hash fields.",
    changesState: true,
    matches: ({ request, reply, expected, around }, { isLarge }) => {
      if (isLarge)
        return [reply, expected].some((each) => fails(each, /takes too many steps|is longer than the limit/));
      const isOutOfSteps = (each: Reply): boolean => fails(each, /takes too many steps/);
      return (
        (isOutOfSteps(expected) || (isOutOfSteps(reply) && expected.items.some(isOutOfSteps))) &&
        treeOf(around[0] ?? request).some((part) => part.type === "script" && part.ending.includes("while true"))
      );
    },
  },
  {
    from: "shards",
    subject: "Different results",
    text: "Each shard has its own log, so versions and positions differ.",
    example: commands("INCR a", "INCR b", "Q.INFO b"),
    matches: (difference) => {
      const { reply, expected } = difference;
      if (is(difference, "q.info")) return areEqual(without(reply, 3), without(expected, 3));
      if (is(difference, "q.customer q.holds")) return areEqual(withoutPositions(reply), withoutPositions(expected));
      const events = (each: Reply): string =>
        (each.items[1]?.items ?? []).map((event) => shown(without(event, 0))).join();
      return is(difference, "q.events") && bothSucceed(difference) && events(reply) === events(expected);
    },
  },
  {
    from: "shards",
    subject: "Different results",
    text: "A cross-shard hold counts once per part toward [user limits](../operate/configuration.md#user-limits), and a session counts as new on each shard.",
  },
  {
    from: "shards",
    subject: "Different results",
    text: "[Messages](resp.md#publish-and-subscribe) on different channels can be reordered. A script's messages are ordered only within the slot of its first key.",
  },
  {
    from: "shards",
    subject: "Different results",
    text: "When a hold expires, counters outside its ID's slot are freed up to a second later.",
  },
  {
    from: "shards",
    subject: "Different results",
    text: "An increment that doesn't fit waits for open transactions on its counter, and fails with `TRYAGAIN` after 5 seconds.",
  },
  {
    from: "shards",
    subject: "Different results",
    text: "If you reuse a `Q.BATCH` number, shards that didn't see the first batch apply their part. The SDK never does this.",
    example: commands(`Q.BATCH ${session} 1 1 INCR a`, `Q.BATCH ${session} 1 1 INCR b`),
    changesState: true,
    matches: (difference) => is(difference, "q.batch") && fails(difference.expected, /^IDEMPOTENCYMISMATCH/),
  },
  {
    from: "shards",
    subject: "Different results",
    text: "`INFO` describes the shards, and `CLIENT` reports different buffer sizes.",
    matches: (difference) => is(difference, "info client|list client|info") && bothSucceed(difference),
  },
];

type Row = Omit<KnownDifference, "from" | "subject">;

const about = (subject: string, rows: readonly Row[]): readonly KnownDifference[] =>
  rows.map((row) => ({ ...row, from: "redis", subject }));

const errors = about("Errors", [
  {
    text: "Quipu adds [error codes](errors.md) such as `OUTOFBOUNDS`, `OVERLOADED` (not executed) and `INDOUBT` (possibly executed).",
  },
  {
    text: "A node replies `LOADING` until it can serve. `HELLO`, and `AUTH` for anyone but the admin, wait until then.",
  },
  {
    text: "Clients must [log in](../operate/configuration.md#before-login) within 10 seconds. `NOPERM` names the user and key.",
  },
  {
    text: "`FLUSHALL` and `FLUSHDB` require `--allow-flush`. They keep prefix rules but delete `ONLYUP` counters, so those numbers restart.",
  },
  {
    text: "Keys are [limited](resp.md#limits) to 65,535 bytes (65,529 including a hash field), and values to 1 MiB.",
    changesState: true,
    matches: (difference) => {
      const { request, reply, expected } = difference;
      const isTooLong = request.type === "script" || Number(expected.text) > defaultLimits.valueBytesMax;
      if (has(difference, "append") && isTooLong && fails(reply, /^ERR The value or reply is longer/)) return true;
      const words = treeOf(request).flatMap((part) => (part.type === "plain" ? part.words : []));
      const [longest = 0, second = 0] = words.map(({ length }) => length).toSorted((left, right) => right - left);
      if (longest > defaultLimits.keyBytesMax && fails(reply, /key that is not in KEYS/)) return true;
      return (
        longest + second > defaultLimits.keyBytesMax - fieldNameBytes && fails(reply, /longer than|exceeds maximum/)
      );
    },
  },
]);

const missing = about("Missing features", [
  { text: "There are no lists or streams.", example: commands("LPUSH l a") },
  {
    text: "Only [these commands](commands.md) exist. That excludes `SETRANGE`, `COPY`, `MOVE`, `DUMP`, `SORT`, `FUNCTION`, bitmaps, HyperLogLog and geospatial commands.",
    example: commands("SETRANGE a 0 1"),
  },
  {
    text: "`OBJECT IDLETIME` and `CLIENT TRACKING ON` fail.",
    example: commands("SET a 1", "OBJECT IDLETIME a"),
    matches: (difference) => has(difference, "object|idletime") && fails(difference.reply, /^ERR idle times/),
  },
]);

const objects = about("Objects", [
  {
    text: "`OBJECT REFCOUNT` is always 1.",
    example: commands("SET a 1", "OBJECT REFCOUNT a"),
    matches: (difference) =>
      is(difference, "object|refcount") && difference.reply.text === "1" && difference.expected.type === ":",
  },
  {
    text: "`OBJECT ENCODING` reports how Redis would store the value in a new key. Small sets are always `listpack`.",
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
    text: "`INCRBYFLOAT` and `HINCRBYFLOAT` are exact, while Redis rounds to about 19 digits.",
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
    text: "They reject hexadecimal and infinite numbers.",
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
    text: "Given both a wrong key type and an invalid increment over 64 bytes, `HINCRBYFLOAT` reports the type.",
    example: commands("SET a 1", `HINCRBYFLOAT a f ${"x".repeat(65)}`),
    matches: (difference) =>
      fails(difference.reply, /^WRONGTYPE/) &&
      fails(difference.expected, /not a valid float/) &&
      named(difference, "hincrbyfloat").some((words) => (words[3] ?? "").length > 64),
  },
]);

const hashes = about("Hashes", [
  {
    text: "`RENAME` rejects hashes, sets and sorted sets over 1 MiB, or about 10,000 short entries.",
    changesState: true,
    matches: ({ reply }, { hasLongFields }) => hasLongFields && fails(reply, /^ERR RENAME can move/),
  },
  {
    text: "`HRANDFIELD` picks different fields, and its picks aren't independent above 1,024 fields. A negative count costs [steps](resp.md#steps).",
    matches: differInRandomFields,
  },
  {
    text: "`HSCAN` and `SSCAN` validate their options before checking the key.",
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
    text: "`HSCAN` supports `NOVALUES` from Redis 7.4.",
    example: commands("HSET h f 1", "HSCAN h 0 NOVALUES"),
    matches: (difference) =>
      fails(difference.expected, /^ERR syntax/) &&
      named(difference, "hscan").some((words) => words.includes("NOVALUES")),
  },
  {
    text: "`HGETALL`, `HKEYS` and `HVALS` use insertion order up to 512 fields, and alphabetical order beyond that.",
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
    text: "No [commands](commands.md#sorted-set) pop, block, move or combine. `ZSCAN`, `ZMSCORE`, `ZRANDMEMBER`, `ZRANGEBYLEX`, `ZLEXCOUNT`, `ZREMRANGEBYLEX`, `SMISMEMBER` and `SRANDMEMBER` are also missing.",
    example: commands("ZPOPMIN z"),
  },
  {
    text: "Sets are limited to 10,000,000 members of 16 KiB, and large operations cost [steps](resp.md#sets-and-sorted-sets).",
    changesState: true,
    matches: ({ reply }) => fails(reply, /^ERR a member can be at most/),
  },
  {
    text: "`SMEMBERS` and `SSCAN` use a different order, unless all members are integers below 2^52.",
    matches: (difference) => is(difference, "smembers") && differOnlyInOrder(difference),
  },
  {
    text: "RESP3 scores use the shortest exact form, and `-0` is always stored as 0.",
    matches: ({ request, reply, expected }) =>
      headOf(request).startsWith("z") && areEqual(withPlainScores(reply), withPlainScores(expected)),
  },
  {
    text: "`BYLEX` results differ when scores aren't all equal, which Redis leaves undefined.",
    matches: (difference) =>
      bothSucceed(difference) && is(difference, "zrange") && named(difference, "zrange").flat().includes("BYLEX"),
  },
]);

const expiry = about("Keys and expiration", [
  {
    text: "`SCAN` can exceed `COUNT` by 512 keys, and returns each key that exists throughout exactly once. Cursors work on any node and survive restarts. `KEYS`, `SCAN` and `HSCAN` use a different order.",
    matches: differInChoiceOfKeys,
  },
  {
    text: "Negative cursors are rejected.",
    example: commands("SCAN -1"),
    matches: (difference) =>
      fails(difference.reply, /^ERR invalid cursor/) &&
      named(difference, "scan hscan sscan").some((words) => words.slice(1, 3).some((word) => /^[-+ \0]|^$/.test(word))),
  },
  {
    text: "Invalid expiration times, and those near ±2^63 ms, are rejected even for missing keys. Others are capped at 2^52 ms.",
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
    text: "TTLs count from the log record's timestamp, not from when the command runs.",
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
    text: "`MULTI` doesn't allow `HELLO`, `AUTH`, `CLIENT REPLY`, `SUBSCRIBE` or `Q.BATCH`, and allows `Q.ONCE` only with `EXEC`.",
    example: [multi(command("HELLO"))],
  },
  {
    text: "After `WATCH` on a missing key, each deletion of another key has a 1 in 16,384 chance of making `EXEC` return nil. Retry as usual.",
  },
  {
    text: "`MULTI` allows 16 whole-database reads, before or after the commands on keys but not between them. Flushes can't be combined with commands on keys, scripts or `WATCH`. Violations return `EXECABORT`.",
    example: [multi(...commands("INCR a", "DBSIZE", "INCR a"))],
    changesState: true,
    matches: (difference) =>
      fails(difference.reply, /^EXECABORT .* (?:whole databases|database-wide)/) &&
      has(difference, "dbsize keys scan randomkey flushdb flushall script|flush"),
  },
  { text: "Key permissions are checked at `EXEC`, not when commands are queued." },
  {
    text: "An unknown script fails the whole `MULTI` with `NOSCRIPT`.",
    example: [multi(command("INCR a"), command(`EVALSHA ${"0".repeat(40)} 0`))],
    changesState: true,
    matches: ({ reply, expected }) =>
      fails(reply, /^NOSCRIPT/) && expected.items.some((item) => fails(item, /^NOSCRIPT/)),
  },
]);

const channels = about("Channels", [
  {
    text: "[`PUBLISH`](resp.md#publish-and-subscribe) is a write, so it needs a majority and fails while the node is loading. In a script, it returns 0.",
  },
  {
    text: "Messages are limited to 64 KiB, and channel names to 4 KiB. Clients can't publish keyspace notifications.",
    example: commands("PUBLISH __keyspace@0__:a del"),
    changesState: true,
    matches: ({ reply }) => fails(reply, /the (channel|message) is longer|only the server can publish/),
  },
]);

const notifications = about("Keyspace notifications", [
  {
    text: "Notifications are always on, so `notify-keyspace-events` has no effect.",
  },
  {
    text: "A `MULTI` or script sends one notification per key, for its last write. A final `EXPIRE` usually adds a second. A key that's created and then deleted sends none, and `HDEL` of the last field sends only `del`.",
  },
]);

const scripts = about("Scripts", [
  // The comparison with Redis stops at a script that has failed, and copies the keys to Redis (run.ts).
  {
    text: "A failed script is rolled back, and scripts have a step budget. See [Scripts](resp.md#scripts).",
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
    text: "A connection remembers a script it has sent, even if the `EVAL` never ran or another connection flushed scripts.",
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
  { text: "Scripts can use only the keys in `KEYS`.", example: lua("return redis.call('GET', 'a')") },
  {
    text: "Scripts can't call whole-database commands.",
    example: lua("return redis.call('KEYS', '*')"),
  },
  {
    text: "The error for an unknown command names it.",
    example: lua("return redis.call('NONE')"),
    matches: ({ reply, expected }) => [reply, expected].every((each) => fails(each, /^ERR Unknown Redis command/)),
  },
  {
    text: "Read-only scripts report invalid arguments before forbidden writes, and can call plain `GETEX`.",
    example: [{ ...script("return r", "INCRBY a x"), name: "EVAL_RO" }],
    matches: (difference) =>
      fails(difference.expected, /^ERR Write commands are not allowed/) &&
      (fails(difference.reply, /^ERR/) || named(difference, "getex").some(({ length }) => length === 2)),
  },
  { text: "There is no `cmsgpack`.", example: lua("return cmsgpack.pack(1)") },
  {
    text: "`cjson` has only `encode`, `decode` and `null`.",
    example: lua("return cjson.encode_max_depth()"),
  },
  {
    text: "`pairs` and `cjson.encode` use insertion order.",
    example: lua("return cjson.encode({c = 1, b = 2, a = 3})"),
  },
  {
    text: "`redis.acl_check_cmd`, `redis.breakpoint`, `gcinfo` and `table.setn` are missing.",
    example: lua("return type(gcinfo)"),
  },
  {
    text: "Call depth is limited to about 200, excluding tail calls.",
    example: lua("local function f(n) if n == 0 then return 0 end return 1 + f(n - 1) end return f(5000)"),
  },
  {
    text: "`TIME` has millisecond resolution, and its microseconds are a sequence number. Two nodes can return the same time.",
  },
  { text: "NaN is always written `-nan`.", example: lua("return tostring(tonumber('nan'))") },
  { text: "`0` and `-0` stay distinct constants.", example: lua("local a = 0 return tostring(-0)") },
  { text: "`tonumber` doesn't stop at a zero byte.", example: lua("return tonumber('a\\0b', 16)") },
  { text: "`string.format` ignores `#` in `%g`.", example: lua("return string.format('%#.0g', 2)") },
  { text: "`next` returns nil for an unknown key.", example: lua("return next({}, 1)") },
  { text: "Raising a function as an error gives a different message.", example: lua("error(type)") },
  { text: "An error consisting of a newline becomes a space.", example: lua("return {err = '\\n'}") },
  {
    text: "Keys in different slots are limited to [512 KiB in total](resp.md#scripts). Beyond that, the script fails with `CROSSSLOT`.",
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
    text: "`AUTH token` identifies the user by token. `ACL` supports only `WHOAMI` and `LIST`, so manage [users](../operate/configuration.md#users) with `quipu user`.",
  },
  { text: "`WAIT` returns 0. You don't need it, because every acknowledged write is durable." },
  {
    text: "`CONFIG SET` can change only `slowlog-log-slower-than`, `slowlog-max-len`, `latency-monitor-threshold` and `notify-keyspace-events`, for one port and until restart.",
  },
  { text: "`COMMAND INFO` has no tips." },
  {
    text: "`INFO errorstats` counts all script errors as `ERR`.",
  },
  {
    text: "`INFO`, `CLIENT LIST` and similar commands cover one port of one node, and client IDs are per port.",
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
