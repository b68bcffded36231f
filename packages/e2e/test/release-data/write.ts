/** Makes the data of the current version with real servers. */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { invariant, version } from "@quipu/core";
import { type Postgres, startPostgres } from "@quipu/processes";
import { CounterMachine, RestoreWriter } from "@quipu/state";
import { delay } from "@quipu/testkit/delay";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { RawConnection, RawError, type RawReply } from "@quipu/testkit/raw-connection";
import { readStoredRuns, releaseStoredRuns, replayRun } from "../fuzz/stored-logs.ts";
import { type Expected, pack, parts, type StoredState, unpack, writeExpected } from "./files.ts";
import {
  adminToken,
  hashesOf,
  hashesOfDump,
  hashesOfRestore,
  replay,
  repliesOf,
  startCluster,
  startServer,
} from "./read.ts";

const centuryMs = 100 * 365 * 86_400_000;

/** The commands before the backup. */
const first = [
  ...["Q.RULE SET stock: MIN 0 WARN BELOW 5", "Q.RULE SET invoice: ONLYUP", "Q.RULE SET use: MAX 50 EVERY 1s KEEP 3"],
  ...[
    "SET stock:a 10",
    "DECRBY stock:a 7",
    "INCRBY large 9007199254740993",
    "INCRBYFLOAT price 1.25",
    "SET text hello",
  ],
  ...["INCR invoice:2027", "Q.BOUND seats MIN 0 MAX 100", "INCRBY seats 40", `SET lasting 1 PX ${centuryMs}`],
  ...[
    "HSET hash a 1 b two",
    "SADD set x y z",
    "ZADD ranking 1 a 2.5 b",
    "INCRBY use:{acme} 5",
    "SET gone 1",
    "DEL gone",
  ],
  ...["Q.PERIOD use:{globex} EVERY month ZONE Asia/Tokyo", "INCR use:{globex}", "Q.GRANT credit:{acme} welcome 100"],
  // Once a grant is spent, only its receipt remembers the id.
  ...["Q.GRANT credit:{initech} trial 5", "DECRBY credit:{initech} 5"],
  ...["Q.GRANT credit:{hooli} refunded 30", "DECRBY credit:{hooli} 10", "Q.REVOKE credit:{hooli} refunded"],
  "Q.GRANT credit:{hooli} pending 20 STARTS 2036-01-01",
  ...["SET tokens 100", "Q.HOLD chat 600000 ADD tokens -50", "Q.SETTLE chat PART ADD tokens -20"],
  ...[
    "SET a 50",
    "SET b 50",
    "Q.HOLD open 600000 ADD a -5 ADD b -5",
    "Q.HOLD ended 600000 ADD seats 2",
    "Q.SETTLE ended",
  ],
  ...["Q.LOCK job 600000 OWNER worker", "Q.ONCE order-1 INCR orders", "Q.TRANSACTION ADD a -1 ADD b 1"],
  ...["EVAL return(redis.call('INCR',KEYS[1])) 1 scripted", "SELECT 1", "SET other-database 7"],
];
/** The commands after it, which only logs and the archive have. */
const last = ["INCRBY seats 3", "Q.TRANSACTION ADD a -2 ADD b 2", "HINCRBY hash a 4", "Q.ONCE order-2 INCR orders"];
/** Reads whose replies do not depend on the time. */
const questions = [
  ...[
    "stock:a",
    "large",
    "price",
    "text",
    "invoice:2027",
    "seats",
    "lasting",
    "gone",
    "a",
    "b",
    "orders",
    "scripted",
  ].map((key) => `GET ${key}`),
  ...["GET credit:{acme}", "GET in-session", "HMGET hash a b", "SCARD set", "ZSCORE ranking b", "Q.RULE LIST"],
  ...["GET tokens", "Q.RULE GET seats", "SELECT 1", "GET other-database"],
];

/** The time after which everything is in a checkpoint, a second window has begun, and a standby has caught up. */
const settleMs = 4_000;
/** Two rounds of the archive, which copies the log every five seconds. */
const archiveMs = 10_000;

/** Replaces the data of the current version. `scratch` is an empty directory. Resolves to the size in bytes. */
export async function writeReleaseData(scratch: string): Promise<number> {
  const [made, copy] = [path.join(scratch, "made"), path.join(scratch, "copy")];
  mkdirSync(made);
  process.chdir(made);
  writeFileSync(parts.key, randomBytes(32).toString("hex"), { mode: 0o600 });
  // The server stores the archive's absolute path. This one is the same on every machine.
  const archive = ["--archive", `/proc/self/cwd/${parts.backups}`, "--archive-key-file", parts.key];
  const { backup, replies, token } = await writeServer(parts.directory, archive, async (server) => {
    await quipu(server, "backup create --to", parts.plain);
    return (await quipu<{ id: string }>(server, "backup create --to", parts.backups, "--key-file", parts.key)).id;
  });
  const tokens = { directory: token, cluster: await writeCluster(), dump: "" };
  for (const name of readdirSync(made, { recursive: true, encoding: "utf8" }))
    if (/^(directory|standby|cluster\/n\d)\/(spare|guard|lock)/.test(name))
      rmSync(name, { recursive: true, force: true });
  await withPostgres(async ({ endpoints: [url = ""] }) => {
    tokens.dump = (
      await writeServer(path.join(scratch, "cache"), ["--datastore", url, "--init"], async () => "")
    ).token;
    const dump = execFileSync("pg_dump", ["--no-owner", "--schema", "quipu", url], { encoding: "utf8" });
    // Only recent versions of psql know these lines.
    writeFileSync(path.join(made, parts.dump), dump.replace(/^\\(un)?restrict .*$/gm, ""));
  });
  writeFileSync(path.join(made, parts.states), JSON.stringify(statesWithEachKind()));
  const bytes = pack(version, made);
  unpack(version, copy);
  const cluster = await replay(copy, "cluster");
  for (const { shard, storedPosition, leader } of cluster)
    invariant(storedPosition < leader.base, `shard ${shard} has no entries of Raft above its checkpoint`);
  const hashes: Expected["hashes"] = {
    directory: hashesOf(await replay(copy, "directory")),
    cluster: hashesOf(cluster),
    plain: await hashesOfRestore(copy, "plain"),
    backup: await hashesOfRestore(copy, "backups", backup),
    archive: await hashesOfRestore(copy, "backups"),
    dump: await withPostgres(({ endpoints: [url = ""] }) => hashesOfDump(copy, url)),
  };
  writeExpected(version, { writtenAtMs: Date.now(), backup, tokens, hashes, replies });
  releaseStoredRuns();
  return bytes;
}

async function withPostgres<Result>(work: (postgres: Postgres) => Promise<Result>): Promise<Result> {
  const postgres = await startPostgres();
  try {
    return await work(postgres);
  } finally {
    await postgres.stop();
  }
}

/** Runs the `quipu` command against a server, and resolves to its output. */
async function quipu<Output>(server: ChildServer, ...words: readonly string[]): Promise<Output> {
  const line = `${words.join(" ")} --output json --endpoint ${server.httpUrl}`;
  const { code, stdout, stderr } = await runCli(line.split(" "), { QUIPU_TOKEN: adminToken });
  invariant(code === 0, `quipu ${line} failed: ${stderr}`);
  return JSON.parse(stdout) as Output;
}

/** Fills two new shards, splits one and merges one of its halves into the other. Resolves to the token of the user `shop`. */
async function fill(server: ChildServer): Promise<string> {
  const { token } = await quipu<{ token: string }>(server, "user add shop --write stock:");
  await send(server, first);
  const [session] = (await send(server, ["Q.SESSION"])) as readonly [id: string, expiresAtMs: number];
  await send(server, [`Q.BATCH ${session} 1 1 ADD in-session 1`]);
  await quipu(server, "shards split 1");
  await quipu(server, "shards merge 1 --into 0");
  return token;
}

/** Fills a new server, lets `backUp` make its backups, changes more, and kills it. */
async function writeServer(
  data: string,
  flags: readonly string[],
  backUp: (server: ChildServer) => Promise<string>,
): Promise<Pick<Expected, "backup" | "replies"> & { readonly token: string }> {
  const server = await startServer(data, ["--shards", "2", "--checkpoint-seconds", "3", ...flags]);
  try {
    const token = await fill(server);
    await delay(settleMs);
    const backup = await backUp(server);
    await send(server, [...last, "INCR use:{acme}"]);
    await delay(archiveMs);
    // The log of the directory and of the dump goes on above their checkpoints.
    await send(server, ["INCR unarchived"]);
    return { backup, token, replies: await repliesOf(server, questions) };
  } finally {
    await server.stop("SIGKILL");
  }
}

/** Fills a new cluster and its standby, and kills them. Resolves to the token of the user `shop`. */
async function writeCluster(): Promise<string> {
  // Without periodic checkpoints, the entries of both engines stay in the logs.
  const cluster = await startCluster(parts.cluster, ["--shards", "2", "--checkpoint-seconds", "86400"]);
  let standby: ChildServer | undefined;
  try {
    const { server } = cluster.node("n1");
    const token = await fill(server);
    standby = await startServer(parts.standby, ["--standby-of", server.httpUrl]);
    await delay(settleMs);
    await send(server, last.slice(0, 2));
    await quipu(server, "engine switch multi-paxos");
    await send(server, last.slice(2));
    await delay(settleMs);
    return token;
  } finally {
    await Promise.all([cluster.stop("SIGKILL"), standby?.stop("SIGKILL")]);
  }
}

/** Resolves to the last reply. Rejects if a command fails. */
async function send({ respPort }: ChildServer, lines: readonly string[]): Promise<RawReply> {
  const connection = await RawConnection.open(respPort);
  let reply: RawReply = null;
  for (const line of [`AUTH ${adminToken}`, ...lines]) {
    reply = await connection.ask(...line.split(" "));
    if (reply instanceof RawError) throw new Error(`${line}: ${reply.text}`);
  }
  connection.close();
  return reply;
}

/** Some kinds of entries exist only for a moment. Returns the smallest known state that has each kind. */
function statesWithEachKind(): readonly StoredState[] {
  const smallest = new Map<number, { readonly bytes: number; readonly state: StoredState }>();
  const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString("base64");
  const consider = (name: string, machine: CounterMachine): void => {
    const snapshot = machine.snapshot();
    const bytes = snapshot.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
    for (const kind of new Set(snapshot.map(({ key }) => key[0] as number))) {
      if (bytes >= (smallest.get(kind)?.bytes ?? Infinity)) continue;
      const entries = snapshot.map(({ key, value }) => [base64(key), base64(value)] as const);
      smallest.set(kind, { bytes, state: { name, hash: machine.stateHash(), entries } });
    }
  };
  for (const run of readStoredRuns())
    replayRun(run, ({ machine, shard, position }) => consider(`${run.name}, shard ${shard} at ${position}`, machine));
  consider("a warning, and a command that waits", warnedAndWaiting());
  return [...new Map([...smallest.values()].map(({ state }) => [state.name, state])).values()];
}

/** Returns a state with what the stored logs lack: a warning, and a command that waits for a prepared transaction. */
function warnedAndWaiting(): CounterMachine {
  const machine = new CounterMachine();
  const writer = new RestoreWriter(machine, 1, 1_000);
  const name = { database: 0, key: new TextEncoder().encode("stock") } as const;
  const add = (delta: number) => ({ type: "add", ...name, delta }) as const;
  const warnBelow = { amount: 5, isPercent: false };
  for (const command of [add(10), { type: "setKeyRule", ...name, change: { warnBelow } } as const, add(-7)])
    writer.write([command]);
  const transaction = { primarySlot: 0, node: 2, incarnation: 1, number: 1 };
  const work = { watches: [], conditions: [], atomicity: "all", operations: [add(-1)], indexes: [0] } as const;
  const times = { startedAtMs: 1_000, deadlineMs: 6_000 };
  const protocol = { protocol: "two", participants: [0, 1], remembers: false, once: null } as const;
  writer.write([{ type: "prepare", transaction, work, ...times, ...protocol }]);
  writer.write([{ type: "delete", database: 0, keys: [name.key] }]);
  return machine;
}
