/**
 * Commands on locks.
 *
 *   Q.LOCK job:7 30000 WAIT 5000      the fencing token, or null       Q.RENEW job:7 12 30000      Q.UNLOCK job:7 12
 */
import { defaultLimits } from "@quipu/tables/common/limits";
import { type CommandArguments, integerAt, keywordAt, Refusal, syntaxError, textAt } from "./arguments.ts";
import { formatInteger } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext } from "./rows.ts";

const { lockNameBytesMax: nameBytesMax, lockTimeMaxMs: timeMaxMs, lockHoldersMax: holdersMax } = defaultLimits;

/** The default DELAY of a lock. Requests that the last owner sent before it lost the lock arrive within this time. */
const usualDelayMs = 1_000;

export function lockNameAt(args: CommandArguments, index: number, what: "name" | "owner" = "name"): Uint8Array {
  const name = args[index];
  if (name === undefined) throw syntaxError();
  if (name.length === 0 && what === "name") throw new Refusal("ERR the lock name is empty");
  if (name.length > nameBytesMax) throw new Refusal(`ERR the lock ${what} can be at most ${nameBytesMax} bytes`);
  return name;
}

export function tokenAt(args: CommandArguments, index: number): number {
  const text = "ERR the fencing token must be the positive integer that Q.LOCK returned";
  const token = integerAt(args, index, text);
  if (token <= 0) throw new Refusal(text);
  return token;
}

function timeAt(args: CommandArguments, index: number, what: string, least: 0 | 1): number {
  const ms = integerAt(args, index, `ERR the lock ${what} must be a number of milliseconds, such as 30000`);
  if (ms < least) throw new Refusal(`ERR the lock ${what} must be at least ${least} ms`);
  if (ms > timeMaxMs) throw new Refusal(`ERR the lock ${what} can be at most ${timeMaxMs} ms (one day)`);
  return ms;
}

function permitsAt(args: CommandArguments, index: number): number {
  const permits = integerAt(args, index);
  if (permits >= 1 && permits <= holdersMax) return permits;
  throw new Refusal(`ERR a lock must have 1 to ${holdersMax} permits`);
}

/**
 * `Q.LOCK name milliseconds [WAIT ms] [SHARED | PERMITS n] [OWNER owner] [DELAY ms]`. Replies with the fencing token,
 * or null.
 */
function planLock(args: CommandArguments, { database }: PlanContext): Plan {
  const key = lockNameAt(args, 1);
  const leaseMs = timeAt(args, 2, "lease", 1);
  let waitMs: number | undefined;
  let permits: number | undefined;
  let owner: Uint8Array | null = null;
  let delayMs: number | undefined;
  for (let at = 3; at < args.length; at++) {
    const option = keywordAt(args, at);
    if (option === "SHARED" && permits === undefined) permits = 0;
    else if (option === "PERMITS" && permits === undefined) permits = permitsAt(args, ++at);
    else if (option === "WAIT" && waitMs === undefined) waitMs = timeAt(args, ++at, "wait", 0);
    else if (option === "DELAY" && delayMs === undefined) delayMs = timeAt(args, ++at, "delay", 0);
    else if (option === "OWNER" && owner === null) owner = lockNameAt(args, ++at, "owner");
    else
      throw new Refusal(
        `ERR expected WAIT, SHARED, PERMITS, OWNER or DELAY, each at most once, not ${textAt(args, at)}`,
      );
  }
  const terms = { leaseMs, waitMs: waitMs ?? 0, permits: permits ?? 1, delayMs: delayMs ?? usualDelayMs, owner };
  return { operation: { type: "lock", database, key, ...terms }, format: formatInteger };
}

function planList(args: CommandArguments, { database }: PlanContext): Plan {
  let pattern: Uint8Array | null = null;
  let owner: Uint8Array | null = null;
  let count: number | undefined;
  for (let at = 1; at < args.length; at += 2) {
    const option = keywordAt(args, at);
    if (at + 1 >= args.length) throw syntaxError();
    if (option === "MATCH" && pattern === null) pattern = args[at + 1] as Uint8Array;
    else if (option === "OWNER" && owner === null) owner = lockNameAt(args, at + 1, "owner");
    else if (option === "COUNT" && count === undefined) count = integerAt(args, at + 1);
    else throw syntaxError();
  }
  if ((count ?? 1) < 1) throw syntaxError();
  const wanted = { pattern, owner, count: Math.min(count ?? listedUsually, listedMax) };
  return { operation: { type: "locksList", database, ...wanted }, format: formatInteger };
}

/** The default number of holders and waiters in one reply of Q.LOCKS. */
const listedUsually = 100;
const listedMax = 10_000;

export const lockCommands: readonly OperationCommand[] = operationRows("quipu", [
  {
    name: "q.lock",
    syntax: "key milliseconds [WAIT milliseconds] [SHARED | PERMITS count] [OWNER owner] [DELAY milliseconds]",
    flags: ["write", "denyoom", "blocking", "no_multi"],
    since: "1.0.0",
    summary: "Acquire a lock and get an increasing fencing token",
    complexity: "O(N) where N is the number of clients that hold the lock or wait for it",
    plan: planLock,
  },
  {
    name: "q.renew",
    syntax: "key token milliseconds",
    flags: ["write", "fast", "no_multi"],
    since: "1.0.0",
    summary: "Renew a lock, measured from now",
    plan: (args, { database }) => ({
      operation: {
        type: "renewLock",
        database,
        key: lockNameAt(args, 1),
        token: tokenAt(args, 2),
        leaseMs: timeAt(args, 3, "lease", 1),
      },
      format: formatInteger,
    }),
  },
  {
    name: "q.unlock",
    syntax: "key token",
    flags: ["write", "fast", "no_multi"],
    since: "1.0.0",
    summary: "Release a lock",
    plan: (args, { database }) => ({
      operation: { type: "unlock", database, key: lockNameAt(args, 1), token: tokenAt(args, 2) },
      format: formatInteger,
    }),
  },
  {
    name: "q.locks",
    syntax: "[MATCH pattern] [OWNER owner] [COUNT count]",
    flags: ["readonly"],
    since: "1.0.0",
    summary: "List lock holders and waiters",
    complexity: "O(N) where N is the number of locks",
    plan: planList,
  },
]);
