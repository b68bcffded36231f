/** Writes the shards of an old build as a complete export (docs/design/export.md). */
import { closeSync, fsyncSync, openSync, writeFileSync } from "node:fs";
import { type DumpHead, dumpEnd, entryLines, headLines } from "@quipu/connectors/import-export/write-dump";
import { stringOfBytes } from "@quipu/core";
import { keySlot, slotCount } from "@quipu/routing";
import { type ExportedEntry, retentionsOf, type SharedEntry, systemDatabase } from "@quipu/state";
import { type KeyName, keyText } from "@quipu/tables/common/keys";
import { grantReceipt, holdOpen, partMark } from "@quipu/tables/holds/hold";
import { closedHoldPrefix, idempotencyPrefix, nameOffset } from "@quipu/tables/retained/retained-entry";
import { exportedUser } from "quipudb/users/users";
import { convertBillingDays } from "./billing-days.ts";
import type { Commit, OldBuild } from "./builds.ts";
import { endedHoldEntries, guessEnd, holdAt, receiptEntry } from "./holds.ts";
import { ownsSlot, ShardKeys } from "./keys.ts";
import { eachLoggedRecord } from "./logged-records.ts";
import { type Migration, Notes } from "./migration.ts";
import {
  idsOf,
  type OldCursor,
  type OldHold,
  type OldReplyTable,
  type OldRetainedReplies,
  type OldShard,
  type OldState,
} from "./old-types.ts";
import { endOpenTransactions } from "./open-transactions.ts";
import { systemEntry, withShards } from "./replay.ts";
import { idsToday, repliesInTable, replyEntries, type StoredReply } from "./replies.ts";
import { Requests } from "./requests.ts";
import type { SharedLog } from "./shared-log.ts";

export interface Exported {
  readonly shardCount: number;
  /** True if the old data has users, or remembers that it requires a login. */
  readonly needsLogin: boolean;
  /** What differs from the old data. */
  readonly notes: readonly string[];
}

export interface ExportOptions {
  /** Copies of the data directories of all nodes. */
  readonly directories: readonly string[];
  /** Has the state instead of the directories. */
  readonly sharedLog: SharedLog | undefined;
  readonly file: string;
  readonly forgetsHttpKeys: boolean;
  /**
   * The time of the restore that has made the directory, or 0. It has postponed holds and idempotency keys by the age of the
   * backup, which the import must not do again.
   */
  readonly restoredAtMs: number;
}

type Write = (entry: ExportedEntry) => void;

/** The requests whose encoding, and so whose fingerprint, has changed. */
const changedRequests: Readonly<Record<Commit, string>> = {
  "5c64e61b": "Q.SETTLE, Q.RELEASE, Q.GRANT or Q.BOUND",
  "26efaf5e": "Q.SETTLE, Q.RELEASE, Q.BOUND or a script",
  f026acd: "a transaction or Q.BOUND",
};

const bufferedMax = 1024 * 1024;

export async function writeExport(
  build: OldBuild,
  { directories, sharedLog, file, forgetsHttpKeys, restoredAtMs }: ExportOptions,
): Promise<Exported> {
  const requests = new Requests(build);
  const notes = new Notes();
  let shardCount = 0;
  let needsLogin = false;
  let buffered = "";
  const descriptor = openSync(file, "w", 0o600);
  const writeText = (text: string): void => {
    buffered += text;
    if (buffered.length < bufferedMax && text !== dumpEnd) return;
    writeFileSync(descriptor, buffered);
    buffered = "";
  };
  const writeShards = async (shards: readonly OldShard[]): Promise<void> => {
    const states = shards.map(({ machine }) => machine.state);
    const users = usersOf(states[0] as OldState);
    const writers = users.filter(({ isAdmin, write }) => isAdmin || write.length > 0).map(({ name }) => name);
    shardCount = shards.length;
    const migration = { build, requests, notes, shardCount, writers, forgetsHttpKeys };
    endOpenTransactions(build, states);
    noteSystemEntries(notes, states[0] as OldState);
    if (build.commit !== "5c64e61b")
      notes.add(
        "The old data doesn't record the server's settings. If it had an admin's secret or tokens, set a login again.",
      );
    const limited = users.filter(({ isAdmin, write }) => !isAdmin && write.length > 0).map(({ name }) => name);
    if (build.commit === "26efaf5e" && limited.length > 0)
      notes.add(`Q.BOUND now needs the right --rules (quipu user add). These users lack it: ${limited.join(", ")}.`);
    needsLogin = users.length > 0 || settingsOf(states[0] as OldState).includes("login");
    const { rules, periods } = convertBillingDays(migration, states, newestRules(states));
    const atMs = Math.max(restoredAtMs, ...states.map(({ logTimeMs }) => logTimeMs));
    for (const line of headLines({
      atMs,
      users,
      rules,
      scripts: scriptsOf(states),
      shared: sharedOf(migration, states),
    }))
      writeText(line);
    const write: Write = (entry) => writeText(entryLines(entry));
    for (const period of periods) write(period);
    for (const shard of shards) await writeKeysAndHolds(migration, shard, write);
    // The holds have told which requests may be behind some of the replies.
    for (const shard of shards) await writeReplies(migration, shard, write);
  };
  try {
    for (const directory of directories)
      eachLoggedRecord(build.code, directory, (record) => requests.noteRecord(record));
    for (const record of sharedLog?.records ?? []) requests.noteRecord(record);
    requests.joinPieces();
    await (sharedLog === undefined ? withShards(build, directories, writeShards) : writeShards([sharedLog.shard]));
    writeText(dumpEnd);
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
  return { shardCount, needsLogin, notes: notes.lines };
}

function usersOf(first: OldState): readonly ReturnType<typeof exportedUser.parse>[] {
  const stored = (systemEntry(first, "users") ?? []) as readonly object[];
  return stored.map((user) =>
    exportedUser.parse({ limits: {}, exhausted: [], disconnects: 0, sessionsEndedAtMs: 0, ...user }),
  );
}

function settingsOf(first: OldState): readonly string[] {
  return Object.keys((systemEntry(first, "settings") as { readonly values: object } | undefined)?.values ?? {});
}

function noteSystemEntries(notes: Notes, first: OldState): void {
  const names = settingsOf(first);
  if (names.length > 0)
    notes.add(`Settings are not data. Give the new server what the old one had for: ${names.join(", ")}.`);
  if (systemEntry(first, "successor") !== undefined)
    notes.add(
      "A standby was promoted in place of this cluster at some time. If it still serves, it has the newer data.",
    );
}

/** A change of the rules may have reached only some shards. */
function newestRules(states: readonly OldState[]): DumpHead["rules"] {
  const lists = states.flatMap(({ counters }) => counters.rules?.list ?? []);
  return lists.toSorted((left, right) => left.version - right.version).at(-1)?.rules ?? [];
}

function scriptsOf(states: readonly OldState[]): DumpHead["scripts"] {
  const all = states.flatMap(({ scripts }) => [...(scripts?.entries.items() ?? [])]);
  return [...new Map(all.map(({ source, owner }) => [stringOfBytes(source), { source, owner }])).values()];
}

function sharedOf(migration: Migration, states: readonly OldState[]): readonly SharedEntry[] {
  const earlier = states
    .flatMap(({ counters }) => counters.rules?.earlierRetention ?? [])
    .filter(({ untilMs }) => untilMs > 0);
  const untilMs = Math.max(0, ...earlier.map((each) => each.untilMs));
  const shortestMs = untilMs === 0 ? 0 : Math.min(...earlier.map((each) => each.shortestMs));
  const history = {
    earlierRetention: { untilMs, shortestMs },
    retentionRules: retentionsOf({ version: 0, rules: newestRules(states) }),
    keptSince: [],
    floors: [],
    windows: { version: 0, rules: [] },
  };
  const entries: SharedEntry[] = [{ type: "ruleHistory", history }];
  let token = 0;
  const sessions = new Map<string, { readonly name: Uint8Array; readonly expiresAtMs: number }>();
  for (const { fencingTokens, sessions: table } of states) {
    for (let slot = 0; slot < slotCount; slot++) token = Math.max(token, fencingTokens?.highest(slot) ?? 0);
    for (const id of idsOf(table)) {
      // After its head of 4 bytes, the store key has the expiry and the name.
      const key = table.storeKey(id);
      sessions.set(stringOfBytes(key), { name: key.subarray(12), expiresAtMs: table.expiry.timeOf(id) });
    }
  }
  if (token > 0) {
    entries.push({ type: "token", token });
    migration.notes.add("All locks are free, and fencing tokens are higher.");
  }
  for (const { name: old, expiresAtMs } of sessions.values()) {
    migration.notes.count("sessions");
    for (const name of idsToday(migration, old)) entries.push({ type: "session", name, expiresAtMs });
  }
  return entries;
}

async function writeKeysAndHolds(migration: Migration, shard: OldShard, write: Write): Promise<void> {
  const { state } = shard.machine;
  const { holds } = state;
  // A part that is made here may have the name of one that is stored.
  const parts = new Set<string>();
  const writeOnce: Write = ({ database, entry }) => {
    const isPart = (entry.type === "hold" || entry.type === "endedHold") && entry.key[0] === partMark;
    if (isPart && parts.has(keyText(database, entry.key))) return;
    if (isPart) parts.add(keyText(database, entry.key));
    write({ database, entry });
  };
  const writeEnded = (name: KeyName, hold: OldHold): void => {
    const { database } = name;
    if (hold.state === grantReceipt) return write({ database, entry: receiptEntry(migration, state, name, hold) });
    guessEnd(migration, name, hold);
    for (const entry of endedHoldEntries(state, name, hold)) writeOnce({ database, entry });
  };
  for (const entry of new ShardKeys(migration, shard).entries()) writeOnce(entry);
  if (holds === undefined) return;
  for (const id of idsOf(holds)) {
    const name = { database: holds.database(id), key: holds.name(id) };
    if (holds.state(id) !== holdOpen && ownsSlot(shard, keySlot(name.key))) writeEnded(name, holdAt(holds, id));
  }
  await eachRetained(migration, shard, closedHoldPrefix, (_slot, stored) => {
    const name = { database: (stored[0] as number) - 1, key: stored.subarray(1) };
    if (name.database >= systemDatabase || holds.find(name.database, name.key) >= 0) return;
    const hold = holds.closed?.find(name.database, name.key);
    if (hold !== undefined) writeEnded(name, hold);
  });
}

async function writeReplies(migration: Migration, shard: OldShard, write: Write): Promise<void> {
  const { idempotency, retained, logTimeMs } = shard.machine.state;
  const { commit } = migration.build;
  const writeReply = (reply: StoredReply): void => {
    if (reply.untilMs <= logTimeMs || !ownsSlot(shard, reply.slot)) return;
    for (const entry of replyEntries(migration, reply)) write({ database: 0, entry });
    migration.notes.add(
      `A retry of ${changedRequests[commit]} with an idempotency key may get a mismatch error instead of its first reply. It changes nothing.`,
    );
  };
  if (retained === undefined) for (const reply of repliesInTable(idempotency as OldReplyTable)) writeReply(reply);
  await eachRetained(migration, shard, idempotencyPrefix, (slot, id) => {
    const untilMs = retained?.find(idempotencyPrefix, slot, id, 0, id.length)?.endMs;
    const reply = (idempotency as OldRetainedReplies).find(slot, id, 0, id.length);
    if (untilMs !== undefined && reply !== undefined) writeReply({ ...reply, slot, id, untilMs });
  });
}

/** Visits each name once that 5c64e61b has among its retained entries, in memory or in files. Some may have ended. */
async function eachRetained(
  { build }: Migration,
  shard: OldShard,
  prefix: number,
  visit: (slot: number, name: Uint8Array) => void,
): Promise<void> {
  const { retained } = shard.machine.state;
  if (retained === undefined) return;
  const inMemory = new Set<string>();
  const waiting: [slot: number, name: Uint8Array][] = [];
  const note = (cursor: OldCursor, isInMemory: boolean): void => {
    if (cursor.prefix !== prefix || !ownsSlot(shard, cursor.slot)) return;
    const name = Uint8Array.from(cursor.bytes.subarray(cursor.keyStart + nameOffset, cursor.keyEnd));
    const text = `${cursor.slot} ${stringOfBytes(name)}`;
    if (!inMemory.has(text)) waiting.push([cursor.slot, name]);
    if (isInMemory) inMemory.add(text);
  };
  // A lookup must not run while a cursor is in use.
  const visitWaiting = (): void => {
    for (const [slot, name] of waiting.splice(0)) visit(slot, name);
  };
  retained.eachInMemory((cursor) => note(cursor, true));
  await build.code.readRetained(shard.store, shard.machine, (cursor) => note(cursor, false), visitWaiting);
  visitWaiting();
}
