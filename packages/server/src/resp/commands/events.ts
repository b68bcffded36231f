/**
 * `Q.EVENTS key [PREFIX] [WARNINGS] [AFTER position] [COUNT count] [WAIT milliseconds]`: returns the changes after a
 * position. The SDK's `watch()` calls it repeatedly.
 *
 * The server keeps a connection's event reader between calls, so the next call costs only its events.
 */
import { QuipuError, withTimeout } from "@quipu/core";
import { type EventReader, parsePositions, type ReadEvent } from "@quipu/shard";
import { type CommandArguments, integerAt, keyAt, keywordAt, Refusal, syntaxError, textAt } from "@quipu/state/redis";
import { keyText } from "../../users/authorizing-handler.ts";
import { commandRows, inTurn, ownCommand } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";
import { type ReplyTree, writeTree } from "../base/reply-tree.ts";

const countUsual = 100;
const countMax = 10_000;
const waitMsMax = 60_000;
/**
 * The time for which a call waits for a search for missed changes, even if WAIT is shorter: an empty reply would say
 * that there are none. If the search of all keys takes longer, the client has to ask again. Clients such as `watch()`
 * give up a connection that is silent for 15 seconds.
 */
const searchMsMax = 10_000;

interface Question {
  readonly key: Uint8Array;
  readonly isPrefix: boolean;
  readonly only: "warnings" | undefined;
  readonly after: string | undefined;
  readonly count: number;
  readonly waitMs: number;
}

interface Answer {
  readonly position: string;
  readonly events: readonly ReadEvent[];
}

/** The event reader that is kept for a connection. */
interface Kept {
  readonly reader: EventReader;
  /** The position that was last returned to the client. */
  position: string | undefined;
  readonly leave: () => void;
}

const keptReaders = new WeakMap<RespConnection, Kept>();

function questionOf(args: CommandArguments): Question {
  const found: { isPrefix?: true; only?: "warnings"; after?: string; count?: number; waitMs?: number } = {};
  for (let at = 2; at < args.length; at++) {
    const option = keywordAt(args, at);
    if (option === "PREFIX" && found.isPrefix === undefined) found.isPrefix = true;
    else if (option === "WARNINGS" && found.only === undefined) found.only = "warnings";
    else if (at + 1 >= args.length) throw syntaxError();
    else if (option === "AFTER" && found.after === undefined) found.after = textAt(args, ++at);
    else if (option === "COUNT" && found.count === undefined) found.count = integerAt(args, ++at);
    else if (option === "WAIT" && found.waitMs === undefined) found.waitMs = integerAt(args, ++at);
    else throw syntaxError();
  }
  const { isPrefix = false, only, after, count = countUsual, waitMs = 0 } = found;
  if (after !== undefined && parsePositions(after) === undefined) {
    throw new Refusal("ERR AFTER must be a position returned by Q.EVENTS, such as 0:41@7c1f09aa2be4");
  }
  if (count < 1 || count > countMax) throw new Refusal(`ERR COUNT must be 1 to ${countMax}`);
  if (waitMs < 0 || waitMs > waitMsMax) throw new Refusal(`ERR WAIT must be 0 to ${waitMsMax} milliseconds`);
  // An empty prefix stands for all keys.
  const key = isPrefix ? (args[1] as Uint8Array) : keyAt(args, 1);
  return { key: key.slice(), isPrefix, only, after, count, waitMs };
}

function readEvents(connection: RespConnection, args: CommandArguments): void {
  const question = questionOf(args);
  const { user } = connection.client;
  if (user?.mayRead(question.key) !== true) {
    throw new Refusal(`NOPERM user ${user?.name} may not read ${keyText(question.key)}`);
  }
  const { transaction } = connection;
  transaction.isListening = true;
  const answered = answer(connection, question).finally(() => {
    transaction.isListening = false;
  });
  replyAfter(
    connection,
    answered.then(
      ({ position, events }) =>
        (reply) =>
          writeTree(reply, [position, events.map(eventReply)]),
    ),
  );
}

async function answer(connection: RespConnection, question: Question): Promise<Answer> {
  const kept = readerFor(connection, question);
  const { reader } = kept;
  const { clock } = connection.server;
  const beginMs = clock.monotonicMs();
  let events = reader.take(question.count);
  while (events.length === 0 && reader.endedBecause === undefined) {
    const waitMs = reader.isSearching ? Math.max(question.waitMs, searchMsMax) : question.waitMs;
    const leftMs = beginMs + waitMs - clock.monotonicMs();
    if (leftMs <= 0 || keptReaders.get(connection) !== kept) break;
    await withTimeout(clock, leftMs, new Promise<void>((resolve) => (reader.onEvents = resolve)));
    if (connection.client.user?.mayRead(question.key) !== true) {
      drop(connection);
      throw new QuipuError("NOT_PERMITTED", "the user lost access to these keys while waiting");
    }
    events = reader.take(question.count);
  }
  if (events.length === 0 && reader.endedBecause !== undefined) {
    drop(connection);
    throw reader.endedBecause;
  }
  // If the only event is a gap, the client's position may be from another cluster, so use the reader's.
  const position = events.findLast(({ resumeAt }) => resumeAt)?.resumeAt ?? reader.position;
  kept.position = position;
  return { position, events };
}

function readerFor(connection: RespConnection, { key, isPrefix, only, after }: Question): Kept {
  const present = keptReaders.get(connection);
  const { database } = connection.client;
  if (present !== undefined && present.position === after && after !== undefined) {
    const { query } = present.reader;
    const isSame = query.isPrefix === isPrefix && query.only === only && query.database === database;
    if (isSame && Buffer.compare(query.key, key) === 0) return present;
  }
  drop(connection);
  const { events } = connection.server;
  if (events === undefined) throw new QuipuError("NOT_READY", "this server does not provide events");
  const reader = events.open(
    { database, key, isPrefix, only, user: connection.client.user },
    after === undefined ? undefined : parsePositions(after),
  );
  const leave = connection.onLeave(() => drop(connection));
  const kept = { reader, position: undefined, leave };
  keptReaders.set(connection, kept);
  return kept;
}

function drop(connection: RespConnection): void {
  const kept = keptReaders.get(connection);
  keptReaders.delete(connection);
  kept?.leave();
  kept?.reader.close();
}

/** Returns one event of the reply. Each begins with the position at which a client can resume, or null, and its type. */
function eventReply({ event, resumeAt }: ReadEvent): ReplyTree {
  const head = [resumeAt ?? null, event.type];
  if (event.type === "gap") return [...head, event.reason];
  const { key, value } = event;
  if (event.type === "warning") return [...head, key, event.end, value, event.limit, event.field];
  if (value === null || typeof value === "string") return [...head, key, value ?? "none", null];
  return [...head, key, "integer", value];
}

export const eventCommands: readonly CommandEntry[] = commandRows(ownCommand, [
  {
    name: "q.events",
    syntax: "key [PREFIX] [WARNINGS] [AFTER position] [COUNT count] [WAIT milliseconds]",
    flags: ["readonly", "blocking", "no_multi"],
    keys: [1, 1, 1],
    summary: "Get or wait for changes to a key or prefix",
    complexity: "O(N) where N is the number of changes, or of all keys when a prefix resumes after an interruption",
    action: inTurn(readEvents),
  },
]);
