/** Histories from backups and archived logs: where they begin, gaps, splits, other clusters. */
import path from "node:path";
import {
  ArchiveFiles,
  type BackupDescription,
  BackupFiles,
  type BackupLocation,
  type FoundHistory,
  readHistory,
} from "@quipu/backup";
import { ByteWriter, lsn } from "@quipu/core";
import { keySlot, SlotSet, slotCount } from "@quipu/routing";
import { type Command, CounterMachine, fieldName, RecordBuilder } from "@quipu/state";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { writeState } from "@quipu/testkit/fixtures/written-cluster";
import { expect, test } from "vitest";
import { locationOf } from "../src/backup/location.ts";
import { historyDocument, historyTable } from "../src/history/history-document.ts";
import { underSession } from "../src/resp/commands/strict-transaction.ts";

const root = temporaryDirectory();
const startMs = Date.parse("2026-12-24T18:00:00Z");
const key = Buffer.from("stock:7");
const add = (delta: number): Command => ({ type: "add", database: 0, key, delta });

/** A shard whose log is archived when the test wants it. */
class Shard {
  readonly machine: CounterMachine;
  readonly #shard: number;
  readonly #location: Location;
  #number = 0;
  #pending: (readonly [position: number, record: Uint8Array])[] = [];
  #archived: number;
  /** The user that sends the next commands. */
  user: string | undefined;

  constructor(location: Location, shard: number = 0, machine: CounterMachine = new CounterMachine()) {
    this.#location = location;
    this.#shard = shard;
    this.machine = machine;
    this.#archived = machine.appliedLsn;
  }

  write(minute: number, ...commands: readonly Command[]): void {
    const builder = new RecordBuilder();
    for (const command of commands) builder.command(command, Infinity, this.user);
    const origin = { node: 1, incarnation: 1, number: ++this.#number, epoch: this.machine.epoch };
    const record = builder.finish(origin, startMs + minute * 60_000);
    const position = lsn(this.machine.appliedLsn + 1);
    this.machine.apply(position, record);
    this.#pending.push([position, record]);
  }

  async archive(): Promise<void> {
    const writer = new ByteWriter(1_000);
    for (const [position, record] of this.#pending) {
      writer.varint(position);
      writer.bytesWithLength(record);
    }
    const end = this.machine.appliedLsn;
    const files = new ArchiveFiles({ ...this.#location, cluster: this.#location.cluster });
    await files.sink(1).write(this.#shard, { after: this.#archived, end }, [writer.copy()]);
    this.forget();
  }

  /** These records are never archived. */
  forget(): void {
    this.#pending = [];
    this.#archived = this.machine.appliedLsn;
  }

  async backup(minute: number): Promise<void> {
    const { machine } = this;
    const files = new BackupFiles(this.#location).create(startMs + minute * 60_000);
    const description: BackupDescription = {
      cluster: this.#location.cluster,
      ancestors: this.#location.ancestors,
      cutMs: machine.logTimeMs,
      map: { epoch: 1, ranges: [[this.#shard, 0, slotCount - 1]] },
      shards: [{ shard: this.#shard, ...(await writeState(machine, files)) }],
    };
    await files.finish(description);
  }
}

interface Location extends BackupLocation {
  readonly name: string;
  readonly cluster: string;
  readonly ancestors?: readonly string[];
}

const clusterAt = (name: string, cluster: string = "7"): Location => ({
  name,
  ...locationOf(path.join(root, name)),
  cluster,
});

function read(location: Location, sinceMinute = 0, untilMinute = 1_000, limit = 50): Promise<FoundHistory> {
  const time = (minute: number): number => startMs + minute * 60_000;
  return readHistory(location, { database: 0, key, sinceMs: time(sinceMinute), untilMs: time(untilMinute), limit });
}

const steps = ({ changes }: FoundHistory): string[] =>
  changes.map(({ cause, before, after }) => `${cause.type} ${String(before)} -> ${String(after)}`);

test("without a backup, a history begins with the first record of the cluster", async () => {
  const location = clusterAt("beginning");
  const shard = new Shard(location);
  shard.write(1, add(5));
  await shard.archive();
  shard.write(2, add(1));
  shard.write(3, { type: "delete", database: 0, keys: [key] });
  await shard.archive();
  const all = await read(location);
  expect(steps(all)).toEqual(["add null -> 5", "add 5 -> 6", "delete 6 -> null"]);
  const last = await read(location, 0, 1_000, 1);
  expect([steps(last), last.omitted]).toEqual([["delete 6 -> null"], 2]);
  const middle = await read(location, 2, 2);
  expect([steps(middle), middle.before, middle.value]).toEqual([["add 5 -> 6"], 5, 6]);
  expect(historyTable(historyDocument({ text: "stock:7", database: 0 }, middle)).split("\n")).toEqual([
    "stock:7 is 6 (archived up to 2026-12-24T18:02:00.000Z).",
    "Before the first change, it was 5.",
    "",
    "time                      change  value  held  by",
    "------------------------  ------  -----  ----  ---",
    "2026-12-24T18:02:00.000Z      +1      6     0  add",
  ]);
});

test("a history tells sessions apart, and names the session of a transaction", async () => {
  const location = clusterAt("sessions");
  const shard = new Shard(location);
  const batchOf = (end: string) => ({
    session: Buffer.from(`${"0".repeat(12)}-${end.padStart(32, "0")}`),
    expiresAtMs: startMs + 600_000,
    number: 2,
  });
  const operations = [{ type: "add", database: 0, key, delta: 1 }] as const;
  shard.write(1, { type: "session", ...batchOf("aaaaaaaa"), lowestOpen: 1, operations });
  shard.write(
    2,
    underSession(
      batchOf("bbbbbbbb"),
      { type: "transaction", watches: [], conditions: [], atomicity: "all", operations },
      startMs,
    ),
  );
  await shard.archive();
  const table = historyTable(historyDocument({ text: "stock:7", database: 0 }, await read(location)));
  expect(table.match(/(session|request) .*/g)).toEqual(["session aaaaaaaa batch 2", "session bbbbbbbb batch 2"]);
});

test("for a chart, a history has the last change of each step, and each gap", async () => {
  const location = clusterAt("steps");
  const shard = new Shard(location);
  for (const minute of [1, 2, 9, 11, 12]) shard.write(minute, add(1));
  await shard.archive();
  shard.write(13, add(1));
  shard.forget();
  await shard.backup(13);
  for (const minute of [14, 15, 21]) shard.write(minute, add(1));
  await shard.archive();
  const query = { database: 0, key, sinceMs: 0, untilMs: Infinity, limit: 50 };
  const found = await readHistory(location, { ...query, stepMs: 600_000 });
  expect(steps(found)).toEqual(["add null -> 3", "unknown 3 -> 6", "add 6 -> 8", "add 8 -> 9"]);
  expect(found.omitted).toBe(0);
});

test("a line names its user, and a step with changes of several users names none", async () => {
  const location = clusterAt("users");
  const shard = new Shard(location);
  for (const [minute, user] of [
    [1, "ann"],
    [2, "bob"],
    [11, "bob"],
    [12, "bob"],
  ] as const) {
    shard.user = user;
    shard.write(minute, add(1));
  }
  await shard.archive();
  const table = historyTable(historyDocument({ text: "stock:7", database: 0 }, await read(location)));
  expect(table).toContain("2026-12-24T18:01:00.000Z      +1      1     0  add user ann");
  const query = { database: 0, key, sinceMs: 0, untilMs: Infinity, limit: 50, stepMs: 600_000 };
  expect((await readHistory(location, query)).changes.map(({ cause }) => cause.user)).toEqual([null, "bob"]);
});

test("a history begins with the last backup before it, and goes on after a gap with the next one", async () => {
  const location = clusterAt("gap");
  const shard = new Shard(location);
  shard.write(1, add(5));
  shard.forget();
  await shard.backup(1);
  shard.write(2, add(1));
  await shard.archive();
  shard.write(3, add(10));
  shard.write(4, add(10));
  shard.forget();
  shard.write(5, add(1));
  await shard.archive();
  expect(steps(await read(location))).toEqual(["add 5 -> 6"]);
  await shard.backup(6);
  shard.write(7, add(1));
  await shard.archive();
  const found = await read(location);
  expect([steps(found), found.before]).toEqual([["add 5 -> 6", "unknown 6 -> 27", "add 27 -> 28"], 5]);
  expect(steps(await read(location, 6.5))).toEqual(["add 27 -> 28"]);
});

test("a backup that began before the time, but shows a later moment, is not where the history begins", async () => {
  const location = clusterAt("late");
  const shard = new Shard(location);
  shard.write(1, add(5));
  await shard.backup(1);
  shard.write(4, add(1));
  await shard.archive();
  await shard.backup(3);
  expect(steps(await read(location, 3.5))).toEqual(["add 5 -> 6"]);
});

test("the history of a field has what was done to it, and to its hash", async () => {
  const location = clusterAt("hash");
  const shard = new Shard(location);
  const cart = Buffer.from("cart:7");
  const count = fieldName(0, cart, Buffer.from("count"));
  const other = fieldName(0, cart, Buffer.from("other"));
  shard.write(1, { type: "add", ...count, delta: 5 });
  shard.write(2, { type: "add", ...other, delta: 1 });
  await shard.backup(2);
  shard.write(3, { type: "add", ...count, delta: -2 });
  shard.write(4, { type: "delete", database: 0, keys: [cart] });
  shard.write(5, { type: "add", ...count, delta: 1 });
  await shard.archive();
  const times = { sinceMs: 0, untilMs: Infinity, limit: 50 };
  const found = await readHistory(location, { ...count, ...times });
  expect(steps(found)).toEqual(["add null -> 5", "add 5 -> 3", "delete 3 -> null", "add null -> 1"]);
  const [line] = historyTable(historyDocument({ text: "cart:7", field: "count", database: 0 }, found)).split("\n");
  expect(line).toMatch(/^cart:7 count is 1 /);
  expect(await readHistory(location, { database: 0, key: cart, ...times })).toMatchObject({
    isCollection: true,
    changes: [],
  });
});

test("a location without a backup and without the first record says what is missing", async () => {
  const location = clusterAt("nothing");
  await expect(read(location)).rejects.toThrow("nothing has no backup");
});

test("a history follows its key to the shard that gets it, and to a restored cluster", async () => {
  const location = clusterAt("split");
  const shard = new Shard(location);
  shard.write(1, add(5));
  await shard.backup(1);
  shard.write(2, add(1));
  const leaving = SlotSet.of([[keySlot(key), keySlot(key)]]);
  const staying = SlotSet.of([[0, slotCount - 1]]).without(leaving);
  shard.write(3, { type: "split", child: 1, epoch: 2, base: lsn(1_000), leaving, staying });
  const { stateSplit } = shard.machine;
  while (stateSplit?.next(1_000) === true);
  await shard.archive();
  const child = new Shard(location, 1, stateSplit?.child);
  child.write(4, add(2));
  await child.archive();
  expect(steps(await read(location))).toEqual(["add 5 -> 6", "add 6 -> 8"]);

  const restored = new Shard({ ...location, cluster: "8", ancestors: ["7"] });
  restored.write(5, add(7));
  await restored.backup(5);
  restored.write(6, add(1));
  await restored.archive();
  const whole = ["add 5 -> 6", "add 6 -> 8", "unknown 8 -> 7", "add 7 -> 8"];
  expect(steps(await read({ ...location, cluster: "8" }))).toEqual(whole);
  // Another application in the same location has a counter of the same name.
  const other = new Shard({ ...location, cluster: "9" });
  other.write(7, add(100));
  await other.backup(7);
  expect(steps(await read({ ...location, cluster: "8" }))).toEqual(whole);
  const query = { database: 0, key, sinceMs: 0, untilMs: Infinity, limit: 10 };
  await expect(readHistory({ ...location, cluster: undefined }, query)).rejects.toThrow("several clusters");
});
