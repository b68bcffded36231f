/** Commands about the server: INFO, TIME, ROLE, FLUSHDB, FLUSHALL, WAIT. */
import { presentMsOf } from "@quipu/shard";
import {
  type CommandArguments,
  formatStatus,
  int64At,
  integerAt,
  keywordAt,
  type Plan,
  Refusal,
  syntaxError,
} from "@quipu/state/redis";
import { namesFrom } from "../base/command-arguments.ts";
import type { CommandEntry } from "../base/connection-interface.ts";
import { container } from "../base/container.ts";
import { infoText } from "../base/info-sections.ts";
import type { ConnectionContext } from "../base/plan.ts";

/** Plans FLUSHDB or FLUSHALL. If flushing is not allowed, it replies NOPERM, as Redis does for a forbidden command. */
function planFlush(command: "flushdb" | "flushall") {
  return (args: CommandArguments, { database, isFlushAllowed }: ConnectionContext): Plan => {
    if (args.length > 2) throw syntaxError();
    if (args.length === 2 && keywordAt(args, 1) !== "ASYNC" && keywordAt(args, 1) !== "SYNC") throw syntaxError();
    if (!isFlushAllowed) {
      throw new Refusal(`NOPERM ${command.toUpperCase()} is refused; start the server with --allow-flush to allow it`);
    }
    return { operation: { type: "flush", database: command === "flushdb" ? database : null }, format: formatStatus };
  };
}

export const serverCommands: readonly CommandEntry[] = [
  container({ name: "module", group: "server", since: "4.0.0", summary: "Return that there are no modules" }, [
    {
      name: "module|list",
      arity: 2,
      flags: ["admin", "noscript"],
      group: "server",
      since: "4.0.0",
      summary: "Return an empty list",
      complexity: "O(1)",
      action: { type: "local", run: (_, __, reply) => reply.arrayHeader(0) },
    },
  ]),
  {
    name: "info",
    syntax: "[section [section ...]]",
    arity: -1,
    flags: ["loading", "stale"],
    group: "server",
    categories: ["dangerous"],
    since: "1.0.0",
    summary: "Get information and statistics about the server",
    complexity: "O(1)",
    action: {
      type: "local",
      run(connection, args, reply) {
        const sections = namesFrom(args, 1).map((name) => name.toLowerCase());
        reply.verbatim(infoText(connection.server, sections));
      },
    },
  },
  {
    name: "time",
    arity: 1,
    flags: ["loading", "stale", "fast"],
    group: "server",
    since: "2.6.0",
    summary: "Return the server time",
    complexity: "O(1)",
    action: {
      type: "local",
      run({ server }, _, reply) {
        // The time by which keys expire. A client that adds to it for EXPIREAT gets the right result, even if the
        // machine's clock is wrong.
        const nowMs = presentMsOf(server.replica) || Math.floor(server.clock.wallMs()); // presentMsOf returns 0 while the log is still being read.
        const seconds = Math.floor(nowMs / 1000);
        reply.arrayHeader(2);
        reply.bulkText(String(seconds));
        reply.bulkText(String((nowMs - seconds * 1000) * 1000));
      },
    },
  },
  {
    name: "flushdb",
    syntax: "[ASYNC | SYNC]",
    arity: -1,
    flags: ["write"],
    group: "server",
    categories: ["keyspace", "dangerous"],
    since: "1.0.0",
    summary: "Remove all keys of the selected database",
    complexity: "O(N) where N is the number of keys in the database",
    action: { type: "state", plan: planFlush("flushdb") },
  },
  {
    name: "flushall",
    syntax: "[ASYNC | SYNC]",
    arity: -1,
    flags: ["write"],
    group: "server",
    categories: ["keyspace", "dangerous"],
    since: "1.0.0",
    summary: "Remove all keys of all databases",
    complexity: "O(N) where N is the number of keys",
    action: { type: "state", plan: planFlush("flushall") },
  },
  {
    name: "role",
    arity: 1,
    flags: ["noscript", "loading", "stale", "fast"],
    group: "server",
    categories: ["admin"],
    since: "2.8.12",
    summary: "Return master, because every node accepts every command",
    complexity: "O(1)",
    action: {
      type: "local",
      // The format of Redis: the role, the offset in the replication stream, the replicas.
      run(_, __, reply) {
        reply.arrayHeader(3);
        reply.bulkText("master");
        reply.integer(0);
        reply.arrayHeader(0);
      },
    },
  },
  {
    name: "wait",
    syntax: "numreplicas timeout",
    arity: 3,
    flags: ["noscript"],
    group: "generic",
    categories: ["connection"],
    since: "3.0.0",
    summary: "Count the replicas that acknowledged this connection's writes",
    complexity: "O(1)",
    action: {
      type: "local",
      // Replies come only after their changes are durable. So when all earlier commands have their replies, there is
      // nothing to wait for.
      isBarrier: true,
      run(_, args, reply) {
        int64At(args, 1);
        const timeoutMs = integerAt(args, 2, "ERR timeout is not an integer or out of range");
        if (timeoutMs < 0) throw new Refusal("ERR timeout is negative");
        reply.integer(0);
      },
    },
  },
];
