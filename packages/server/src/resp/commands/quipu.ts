/** Quipu's own commands about a connection and its cluster: read mode, sessions, addresses. */
import { formatLineage, formatPositions, type Lsn, lsn, positionsOffer, rewoundWord } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol";
import { shardsMax } from "@quipu/routing";
import { presentMsOf, type ShardPositions } from "@quipu/shard";
import { type CommandArguments, integerAt, keywordAt, Refusal, syntaxError, textAt } from "@quipu/state/redis";
import { sessionLifetimeMsDefault, sessionLifetimeMsMax } from "../../common/limits.ts";
import { commandRows, inTurn, ownCommand } from "../base/command-rows.ts";
import type { CommandEntry, ReadMode, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";
import { writeTree } from "../base/reply-tree.ts";
import { makeSessionId } from "../../common/session-id.ts";

/** Room for the longest position of each shard. */
const positionsBytesMax = 32 * shardsMax;

/** `Q.READMODE linearizable | session [position] | stale`. */
function setReadMode({ client }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  client.readMode = readModeFrom(args);
  reply.simpleString("OK");
}

function readModeFrom(args: CommandArguments): ReadMode {
  const mode = keywordAt(args, 1);
  if (mode === "SESSION" && args.length <= 3) {
    return { type: "session", position: args.length === 3 ? positionAt(args, 2) : lsn(0) };
  }
  if (args.length === 2 && mode === "LINEARIZABLE") return { type: "linearizable" };
  if (args.length === 2 && mode === "STALE") return { type: "stale" };
  throw syntaxError();
}

/**
 * Parses a position. `lsn-index` or `lsn` is the position of a record. `shard:lsn-index,…`, as Q.BATCH returns it, has
 * one for each shard.
 */
function positionAt(args: CommandArguments, index: number): Lsn | ShardPositions {
  const parts = textAt(args, index).split(",");
  const matches = parts.map((part) => /^(?:(\d{1,10}):)?([1-8]?\d{1,15})(?:-\d{1,15})?$/.exec(part));
  const [first] = matches;
  if (parts.length === 1 && first?.[1] === undefined && first?.[2] !== undefined) return lsn(Number(first[2]));
  return new Map(
    matches.map((match) => {
      if (match?.[1] === undefined) throw new Refusal("ERR a position must have the form lsn-index");
      return [Number(match[1]), lsn(Number(match[2]))] as const;
    }),
  );
}

/** `Q.SESSION [ttl-ms]`. Replies with [id, expires-at-ms]. */
function openSession({ server, client }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  if (args.length > 2) throw syntaxError();
  const lifetimeMs = args.length === 2 ? integerAt(args, 1) : sessionLifetimeMsDefault;
  if (lifetimeMs < 1 || lifetimeMs > sessionLifetimeMsMax) {
    throw new Refusal(`ERR the session lifetime must be between 1 and ${sessionLifetimeMsMax} ms`);
  }
  const nowMs = presentMsOf(server.replica);
  const expiresAtMs = nowMs + lifetimeMs;
  // This node's clock may be behind that of the node that ended the user's earlier sessions.
  const issuedAtMs = Math.max(nowMs, (client.user?.sessionsEndedAtMs ?? 0) + 1);
  writeTree(reply, [makeSessionId(server.random, issuedAtMs, expiresAtMs), expiresAtMs]);
}

/** `Q.CLUSTER`: the address of each node that accepts commands, and the slots that it leads. */
function listNodes({ server }: RespConnection, _args: CommandArguments, reply: RespWriter): void {
  const nodes = server
    .nodeAddresses()
    .map(({ name, host, port, isSelf, leads }) => [
      name,
      host,
      port,
      Number(isSelf),
      leads.map(({ first, last }) => [first, last]),
    ]);
  writeTree(reply, nodes);
}

/** `Q.POSITIONS [shard:position,…]`. Replies with the same form, which is empty without a datastore. */
function tellPositions(connection: RespConnection, args: CommandArguments): void {
  if (args.length > 2) throw syntaxError();
  const { server, client } = connection;
  const write = (reply: RespWriter): void => reply.bulkText(formatPositions(server.positions?.seen ?? new Map()));
  if (args.length === 1 || server.positions === undefined) return connection.replyLocally(write);
  const claimed = (args[1]?.length ?? 0) <= positionsBytesMax ? positionAt(args, 1) : undefined;
  if (typeof claimed !== "object") throw new Refusal("ERR expected positions as Q.POSITIONS returns them");
  const who = `a client at ${client.address}${client.user === undefined ? "" : ` (user ${client.user.name})`}`;
  const answer = (evidence: string | undefined): typeof write =>
    evidence === undefined ? write : (reply) => reply.error(`${rewoundWord} this client has seen ${evidence}`);
  replyAfter(connection, server.positions.check(claimed, who).then(answer));
}

export const quipuCommands: readonly CommandEntry[] = commandRows(ownCommand, [
  {
    name: "q.readmode",
    syntax: "LINEARIZABLE | SESSION [position] | STALE",
    arity: -2,
    flags: ["loading", "stale", "fast"],
    summary: "Set the connection's read consistency",
    // A barrier, so that a read in the new mode does not overtake one in the old mode.
    action: { type: "local", isBarrier: true, run: setReadMode },
  },
  {
    name: "q.session",
    syntax: "[milliseconds]",
    flags: ["fast"],
    summary: "Create a session ID for Q.BATCH",
    run: openSession,
  },
  {
    name: "q.cluster",
    flags: ["loading", "stale", "fast"],
    summary: "List the nodes that accept commands",
    complexity: "O(N) where N is the number of nodes",
    run: listNodes,
  },
  {
    name: "q.lineage",
    // A gateway asks before its client logs in.
    flags: ["fast", "no_auth", "no_multi"],
    summary: "Get the IDs of the cluster and its predecessors",
    run({ client, server }, _args, reply) {
      client.isPinned = true;
      reply.simpleString(formatLineage(server.lineage) + (server.positions === undefined ? "" : positionsOffer));
    },
  },
  {
    name: "q.positions",
    since: "2.0.0",
    syntax: "[seen]",
    flags: ["no_multi"],
    summary: "Get the position of each shard, and check that the datastore has not gone back in time",
    complexity: "O(N) where N is the number of shards",
    action: inTurn(tellPositions),
  },
]);
