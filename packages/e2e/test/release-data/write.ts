/** Makes the data of the current version with real servers. */
import { execFileSync } from "node:child_process";
import { readdirSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { invariant, version } from "@quipu/core";
import { type Postgres, startPostgres } from "@quipu/processes";
import { CounterMachine, RestoreWriter } from "@quipu/state";
import { delay } from "@quipu/testkit/delay";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { RawConnection, RawError, type RawReply } from "@quipu/testkit/raw-connection";
import { readStoredRuns, replayRun } from "../fuzz/stored-logs.ts";
import { type Expected, pack, parts, type StoredState, unpack, writeExpected } from "./files.ts";
import { adminToken, hashesOfDirectory, hashesOfDump, hashesOfRestore, repliesOf, startServer } from "./read.ts";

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
  ...["Q.RULE GET seats", "SELECT 1", "GET other-database"],
];

/** The time after which everything is in a checkpoint, a second window has begun, and the archive is complete. */
const settleMs = 4_000;

/** Replaces the data of the current version. `scratch` is an empty directory. Resolves to the size in bytes. */
export async function writeReleaseData(scratch: string): Promise<number> {
  const [made, copy] = [path.join(scratch, "made"), path.join(scratch, "copy")];
  const [directory, backups] = [path.join(made, parts.directory), path.join(made, parts.backups)];
  const { backup, replies } = await fill(directory, backups, ["--archive", backups]);
  for (const name of readdirSync(directory))
    if (/^(spare|guard|lock)/.test(name)) rmSync(path.join(directory, name), { recursive: true });
  await withPostgres(async ({ endpoints: [url = ""] }) => {
    await fill(path.join(scratch, "cache"), path.join(scratch, "unused"), ["--datastore", url]);
    const dump = execFileSync("pg_dump", ["--no-owner", "--schema", "quipu", url], { encoding: "utf8" });
    // Only recent versions of psql know these lines.
    writeFileSync(path.join(made, parts.dump), dump.replace(/^\\(un)?restrict .*$/gm, ""));
  });
  writeFileSync(path.join(made, parts.states), JSON.stringify(statesWithEachKind()));
  const bytes = pack(version, made);
  unpack(version, copy);
  const hashes: Expected["hashes"] = {
    directory: await hashesOfDirectory(copy),
    backup: await hashesOfRestore(copy, backup),
    archive: await hashesOfRestore(copy),
    dump: await withPostgres(({ endpoints: [url = ""] }) => hashesOfDump(copy, url)),
  };
  writeExpected(version, { backup, hashes, replies });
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

/** Fills a new server, makes a backup, changes more, and kills it. */
async function fill(data: string, backups: string, flags: readonly string[]): Promise<Omit<Expected, "hashes">> {
  const server = await startServer(data, "--shards", "2", "--checkpoint-seconds", "3", ...flags);
  const quipu = async (...words: readonly string[]): Promise<string> => {
    const { code, stdout, stderr } = await runCli([...words, "--endpoint", server.httpUrl], {
      QUIPU_TOKEN: adminToken,
    });
    invariant(code === 0, `quipu ${words.join(" ")} failed: ${stderr}`);
    return stdout;
  };
  try {
    await quipu("user", "add", "shop", "--write", "stock:");
    await send(server, first);
    const [session] = (await send(server, ["Q.SESSION"])) as readonly [id: string, expiresAtMs: number];
    await send(server, [`Q.BATCH ${session} 1 1 ADD in-session 1`]);
    await quipu("shards", "split", "1");
    await delay(settleMs);
    const { id } = JSON.parse(await quipu("backup", "create", "--to", backups, "--output", "json")) as { id: string };
    await send(server, [...last, "INCR use:{acme}"]);
    await delay(settleMs);
    // The log of the directory and of the dump goes on above their checkpoints.
    await send(server, ["INCR unarchived"]);
    return { backup: id, replies: await repliesOf(server, questions) };
  } finally {
    await server.stop("SIGKILL");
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
