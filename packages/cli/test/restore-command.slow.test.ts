/** `quipu restore` to an earlier moment: the handling of later changes, and the messages for the operator. */
import path from "node:path";
import { mkdirSync, readdirSync, renameSync, writeFileSync } from "node:fs";
import { PassThrough } from "node:stream";
import { BackupFiles, RestoreChoice } from "@quipu/backup";
import { readKnownDirectory } from "@quipu/cluster";
import {
  bytesOf,
  type Command,
  CounterMachine,
  featureLevelMax,
  fieldName,
  itemsOf,
  numberOf,
  recoveryWriter,
  systemDatabase,
  withPlans,
} from "@quipu/state";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import { ThreadedStore } from "@quipu/platform/ports/threaded-store";
import { loadMachine } from "@quipu/store";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { add, printedBy, secondMs, WrittenCluster } from "@quipu/testkit/fixtures/written-cluster";
import { locationOf } from "quipudb/backup/location";
import { restoreInto } from "quipudb/backup/restore-into";
import { usersIn } from "quipudb/users/users";
import { expect, onTestFinished, test } from "vitest";
import { skipOption } from "../src/commands/restore.ts";
import { RestoreChoices } from "../src/commands/restore-choices.ts";
import { runRemove, runVerify } from "../src/commands/run-backup.ts";
import { runRestore } from "../src/commands/run-restore.ts";

const root = temporaryDirectory();
let restores = 0;

type Options = Partial<Parameters<typeof runRestore>[0]>;

function restoreText(from: string, options: Options): Promise<string> {
  const data = path.join(root, `restored ${++restores}`);
  return printedBy(() => runRestore({ from, data, skip: 100, users: "keep", output: "table", ...options }));
}

async function restore(from: string, options: Options): Promise<unknown> {
  return JSON.parse(await restoreText(from, { ...options, output: "json" }));
}

/** The version of the list is the number of its rules. */
function onlyUp(...prefixes: readonly string[]): readonly Command[] {
  const rules = prefixes.map((prefix) => ({ database: 0, prefix: Buffer.from(prefix), onlyUp: true }));
  const version = rules.length;
  return [
    { type: "adoptRules", database: null, list: { version, rules } },
    { type: "settleWindows", database: null, version },
  ];
}

const ruleIsMissing: unknown = expect.stringContaining("The ONLYUP rule for 1 counter was set after this time");

test("a counter jumps ahead if it and its rule ONLYUP are only in the archive after the moment", async () => {
  const from = path.join(root, "archived rule");
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("visits", 1));
  await cluster.backUp();
  await cluster.archive(10, add("visits", 1));
  await cluster.archive(20, ...onlyUp("invoice:"));
  await cluster.archive(30, add("invoice:1", 40), add("visits", 1));
  expect(await restore(from, { at: secondMs(15) })).toMatchObject({
    keys: 2,
    skipped: [{ key: "invoice:1", from: "0", to: "140", hasRule: false }],
    notes: [ruleIsMissing],
  });
  expect(await restoreText(from, { at: secondMs(15) })).toMatch(/invoice:1 +0 +140 +missing/);
  expect(await restore(from, { at: secondMs(25) })).toMatchObject({
    skipped: [{ key: "invoice:1", from: "0", to: "140", hasRule: true }],
    notes: [],
  });
  expect(await restore(from, { at: secondMs(15), skip: 0 })).toMatchObject({ keys: 1, skipped: [] });
});

test("the report names a field of a hash, and a counter that its maximum has stopped", async () => {
  const from = path.join(root, "capped");
  const cluster = new WrittenCluster(from);
  const rules = [{ database: 0, prefix: Buffer.from("seat"), onlyUp: true, maximum: 50 }];
  cluster.apply(0, { type: "adoptRules", database: null, list: { version: 1, rules } });
  cluster.apply(1, { type: "add", ...fieldName(0, Buffer.from("seats"), Buffer.from("hall")), delta: 7 });
  await cluster.backUp();
  expect(await restore(from, {})).toMatchObject({
    skipped: [{ database: 0, key: "seats", field: "hall", from: "7", to: "50", target: "107" }],
    notes: expect.arrayContaining([expect.stringContaining("seats hall at 50 instead of 107")]) as unknown,
  });
  expect(await restoreText(from, {})).toContain("An ONLYUP counter that doesn't exist yet starts above");
});

test("a counter jumps ahead if its rule ONLYUP is only in a later backup", async () => {
  const from = path.join(root, "later rule");
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("invoice:1", 7));
  const first = await cluster.backUp();
  cluster.apply(10, ...onlyUp("invoice:"), add("invoice:1", 3));
  const second = await cluster.backUp();
  cluster.apply(20, ...onlyUp("invoice:", "order:"), add("order:1", 5));
  await cluster.backUp();
  expect(await restore(from, { backup: first })).toMatchObject({
    skipped: [
      { key: "invoice:1", from: "7", to: "110", hasRule: false },
      { key: "order:1", from: "0", to: "105", hasRule: false },
    ],
  });
  expect(await restore(from, { backup: second })).toMatchObject({
    skipped: [
      { key: "invoice:1", hasRule: true },
      { key: "order:1", hasRule: false },
    ],
    notes: [ruleIsMissing],
  });
});

test.each(["an old key", "no key"])(
  "%s restores a moment before a change of the key, and the new key one after it",
  async (first) => {
    const from = path.join(root, `first ${first}`);
    const cluster = new WrittenCluster(from);
    const changeKey = (name: string): string => {
      const file = path.join(root, name);
      cluster.key = Buffer.from(name.repeat(8));
      writeFileSync(file, cluster.key, { mode: 0o600 });
      return file;
    };
    const old = first === "no key" ? {} : { keyFile: changeKey("old-key") };
    cluster.apply(0, add("a", 1));
    await cluster.backUp();
    await cluster.archive(10, add("b", 1));
    await cluster.archive(20, add("c", 1));
    const newKey = changeKey("new-key");
    await cluster.archive(30, add("d", 1));
    const later = await cluster.backUp();
    await cluster.archive(40, add("e", 1));
    expect(await restore(from, { ...old, at: secondMs(15) })).toMatchObject({
      keys: 2,
      notes: [
        expect.stringContaining("The archive is incomplete"),
        expect.stringContaining(`backup ${later} are unknown`),
      ],
    });
    expect(await restore(from, { keyFile: newKey, at: secondMs(35) })).toMatchObject({ keys: 4, notes: [] });
  },
);

test("a later backup that cannot be loaded does not stop a restore", async () => {
  const from = path.join(root, "wrong hash");
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("visits", 1));
  const backup = await cluster.backUp();
  cluster.apply(10, add("visits", 1));
  const later = await cluster.backUp("0");
  expect(await restore(from, { backup })).toMatchObject({
    keys: 1,
    notes: [expect.stringContaining(`Numbers issued up to backup ${later} are unknown`)],
  });
});

function set(database: number, key: string, value: string): Command {
  const bytes = { key: Buffer.from(key), value: Buffer.from(value) };
  return { type: "set", database, ...bytes, condition: "always", returnPrevious: false, expiry: { type: "clear" } };
}

test("a restore names the users that it brings back, and warns of what was taken from them later", async () => {
  const from = path.join(root, "users");
  const user = (name: string, more: object = {}): object => {
    return {
      name,
      read: [],
      write: ["a"],
      isAdmin: false,
      tokenHashes: [name],
      limits: {},
      exhausted: [],
      disconnects: 0,
      sessionsEndedAtMs: 0,
      ...more,
    };
  };
  const users = (...all: readonly object[]): Command => set(systemDatabase, "users", JSON.stringify(all));
  const restricted = { write: [], limits: { keys: 10 }, sessionsEndedAtMs: secondMs(20) };
  const cluster = new WrittenCluster(from);
  cluster.apply(0, users(user("fired"), user("leaked"), user("same"), user("wide")));
  const backup = await cluster.backUp();
  await cluster.archive(10, add("a", 1));
  await cluster.archive(20, users(user("leaked", { tokenHashes: ["new"] }), user("same"), user("wide", restricted)));
  const notes = [
    expect.stringContaining("fired, leaked, same, wide."),
    expect.stringContaining("exist again: fired."),
    expect.stringContaining("revoked later: leaked."),
    expect.stringContaining("earlier permissions again: wide."),
    expect.stringContaining("earlier limits again: wide."),
    expect.stringContaining("killed later: wide."),
    expect.stringContaining("--bind 127.0.0.1"),
  ];
  expect(await restore(from, { at: secondMs(15) })).toMatchObject({ notes });
  expect(await restore(from, { backup, skip: 0 })).toMatchObject({ notes });
  expect(await restore(from, {})).toMatchObject({ notes: [expect.stringContaining(": leaked, same, wide.")] });
});

test("numbers of a related cluster count whatever its dates say; of any other cluster, only under the restored rules", async () => {
  const from = path.join(root, "neighbours");
  const [own, drill, other] = [
    new WrittenCluster(from),
    new WrittenCluster(from, "8", ["7"]),
    new WrittenCluster(from, "9"),
  ];
  own.apply(100, ...onlyUp("invoice:"), add("invoice:1", 7));
  drill.apply(0, ...onlyUp("order:"), add("order:1", 5));
  other.apply(0, ...onlyUp("invoice:", "ticket:"), add("invoice:1", 50), add("ticket:1", 5));
  for (const cluster of [own, drill, other]) await cluster.backUp();
  const order = { key: "order:1", to: "105" };
  expect(await restore(from, { cluster: "7" })).toMatchObject({
    skipped: [{ key: "invoice:1", to: "150" }, order],
    notes: expect.arrayContaining([expect.stringContaining("--ignore-cluster 9")]),
  });
  expect(await restore(from, { cluster: "7", ignoreCluster: ["9"] })).toMatchObject({
    skipped: [{ to: "107" }, order],
  });

  await expect(runRemove([], { from, cluster: "9" })).rejects.toThrow("would permanently remove 1 backup");
  await printedBy(() => runRemove([], { from, cluster: "9", yes: true }));
  expect(readdirSync(path.join(from, "backups"))).toHaveLength(2);
  expect(await restore(from, { cluster: "7" })).toMatchObject({ skipped: [{ to: "107" }, order] });
});

test("a plain backup is not added to encrypted ones, and one that is there does not keep the archive from being restored", async () => {
  const from = path.join(root, "mixed");
  const [keyFile, key] = [path.join(root, "mixed-key"), Buffer.from("k".repeat(32))];
  writeFileSync(keyFile, key, { mode: 0o600 });
  const cluster = new WrittenCluster(from);
  cluster.key = key;
  cluster.apply(0, add("a", 1));
  await cluster.backUp();
  await cluster.archive(10, add("b", 1));
  cluster.key = undefined;
  await cluster.backUp();
  cluster.key = key;
  await cluster.archive(20, add("c", 1));
  expect(await restore(from, { keyFile })).toMatchObject({ keys: 3 });
  await expect(restore(from, {})).rejects.toThrow("pass its key with --key-file");
  await expect(new BackupFiles(locationOf(from)).requireKeyIfUsed()).rejects.toThrow("add --key-file");
});

test("a new volume counts as empty, and keeps its lost+found if the restore fails", async () => {
  const [from, data] = [path.join(root, "for a volume"), path.join(root, "volume")];
  mkdirSync(path.join(data, "lost+found"), { recursive: true });
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("a", 1));
  const [wrong, sound] = [await cluster.backUp("0"), await cluster.backUp()];
  await expect(restore(from, { data, backup: wrong })).rejects.toMatchObject({ code: "BACKUP_CORRUPT" });
  expect(readdirSync(data)).toEqual(["lost+found"]);
  expect(await restore(from, { data, backup: sound })).toMatchObject({ keys: 1 });
});

test("fencing tokens go on above those of a cluster that was restored from the same backup before", async () => {
  const from = path.join(root, "tokens");
  const [own, first] = [new WrittenCluster(from), new WrittenCluster(from, "8", ["7"])];
  for (const cluster of [own, first]) cluster.apply(0, add("a", 1));
  first.machine.forgetLocks(2 ** 45);
  for (const cluster of [own, first]) await cluster.backUp();
  let token = 0;
  const prepareSystem = async (machine: CounterMachine) => ((token = machine.highestToken), []);
  const choice = new RestoreChoice(locationOf(from), { from, cluster: "7" });
  await choice.use(({ backup, later }) =>
    restoreInto({ data: `${from} again`, skip: 0, prepareSystem }, backup, later),
  );
  expect(token).toBeGreaterThan(first.machine.highestToken);
});

test("changes of the first minute after an outage are not taken for earlier ones", async () => {
  const from = path.join(root, "outage");
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("a", 1));
  await cluster.backUp();
  await cluster.archive(10, add("b", 1));
  // The server was off for an hour.
  cluster.clockAhead = 3_600;
  await cluster.archive(20, add("c", 1));
  await cluster.archive(30, add("d", 1));
  cluster.clockAhead = 0;
  await cluster.archive(3_700, add("e", 1));
  const before = (second: number): string => `use --at ${new Date(secondMs(second) - 1).toISOString()} --log-time`;
  await expect(restore(from, { at: secondMs(1_800) })).rejects.toThrow(before(20));
  await expect(restore(from, { at: secondMs(3_625) })).rejects.toThrow(before(30));
  expect(await restore(from, { at: secondMs(30) - 1, logTime: true })).toMatchObject({ keys: 3 });
  expect(await restore(from, { at: secondMs(3_650) })).toMatchObject({ keys: 4 });
});

test("a clock that was wrong at a start keeps no later moment from being restored", async () => {
  const from = path.join(root, "wrong clock");
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("a", 1));
  await cluster.backUp();
  cluster.clockAhead = 86_400;
  await cluster.archive(10, add("b", 1));
  cluster.clockAhead = 0;
  await cluster.archive(20, add("c", 1));
  expect(await restore(from, { at: secondMs(20) })).toMatchObject({ keys: 3 });
});

test("the moment of a backup can be restored, also if nothing is archived after it", async () => {
  const from = path.join(root, "only a backup");
  const cluster = new WrittenCluster(from);
  cluster.apply(7, add("a", 1));
  await cluster.backUp();
  expect(await restore(from, { at: secondMs(7) })).toMatchObject({ keys: 1 });
});

test("verify and restore refuse an archive that anybody may have written", async () => {
  const from = path.join(root, "forged");
  const keyFile = path.join(root, "forged-key");
  const cluster = new WrittenCluster(from);
  cluster.key = Buffer.from("k".repeat(32));
  writeFileSync(keyFile, cluster.key, { mode: 0o600 });
  cluster.apply(0, add("a", 1));
  await cluster.backUp();
  cluster.key = undefined;
  // No server writes this while it sees the encrypted backup.
  renameSync(path.join(from, "backups"), path.join(from, "hidden"));
  await cluster.archive(10, add("b", 1_000));
  renameSync(path.join(from, "hidden"), path.join(from, "backups"));
  const problem = "1 of the archive's files are not encrypted";
  await expect(restore(from, { keyFile })).rejects.toThrow(problem);
  await expect(runVerify(undefined, { from, keyFile, output: "table" })).rejects.toThrow(problem);
  expect(await restore(from, { keyFile, acceptUnencrypted: true })).toMatchObject({ keys: 2 });
});

test("an archive that was turned on after the last backup is not called corrupt", async () => {
  const from = path.join(root, "late archive");
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("a", 1));
  await cluster.backUp();
  cluster.apply(5, add("a", 1));
  await cluster.archive(10, add("a", 1));
  const gap = { code: "NOT_FOUND", message: expect.stringContaining("is intact, but the archive after it has a gap") };
  await expect(runVerify(undefined, { from, output: "table" })).rejects.toMatchObject(gap);
  await expect(restore(from, {})).rejects.toMatchObject({ code: "NOT_FOUND" });
});

/** Restores, and loads the state of the new cluster. */
async function restoredMachine(from: string, options: Options): Promise<CounterMachine> {
  const { data } = (await restore(from, options)) as { data: string };
  const [store, machine] = [new ThreadedStore(data), new CounterMachine()];
  onTestFinished(() => store.close());
  await loadMachine(store, 0, machine);
  return machine;
}

const parsedSkip = (...values: string[]) =>
  values.reduce((earlier, value) => skipOption().parseArg?.(value, earlier), undefined);

test("with ONLYUP rules, the operator states each jump, and counters that the backup lacks start above it", async () => {
  const from = path.join(root, "stated skip");
  const cluster = new WrittenCluster(from);
  cluster.featureLevel = featureLevelMax;
  cluster.apply(0, add("visits", 1));
  const backup = await cluster.backUp();
  expect(await restore(from, { skip: undefined })).toMatchObject({ keys: 1 });
  await cluster.archive(10, ...onlyUp("invoice:", "usage:"), add("invoice:1", 7), add("usage:1", 7));
  for (const moment of [{}, { backup }, { at: secondMs(5) }])
    await expect(restore(from, { ...moment, skip: undefined })).rejects.toThrow('under "invoice:", "usage:" may have');
  await expect(restore(from, { skip: parsedSkip("5", "usgae:=0") })).rejects.toThrow(
    'no ONLYUP rule applies to "usgae:"',
  );
  expect(() => parsedSkip("5", "6")).toThrow("already have an amount");
  const machine = await restoredMachine(from, { skip: parsedSkip("invoice:=500", "usage:=0") });
  const keys = ["invoice:1", "invoice:2", "usage:1", "usage:2"];
  recoveryWriter(machine).write(keys.map((key) => add(key, 1)));
  const values = keys.map((key) => machine.read({ type: "get", database: 0, key: Buffer.from(key) }));
  expect(values).toMatchObject([508, 501, 8, 1].map((value) => ({ value })));
});

test("a jump finishes the upgrade of data from version 1.0, unless repeated numbers are accepted", async () => {
  const from = path.join(root, "version 1.0");
  const cluster = new WrittenCluster(from);
  cluster.featureLevel = 2;
  cluster.apply(0, ...onlyUp("invoice:"));
  await cluster.backUp();
  const machine = await restoredMachine(from, {});
  recoveryWriter(machine).write([add("invoice:1", 1)]);
  expect(machine.read({ type: "get", database: 0, key: Buffer.from("invoice:1") })).toMatchObject({ value: 101 });
  expect(await restoreText(from, {})).toContain("version 1.0 can't run it");
  for (const options of [{ skip: 0 }, { acceptRepeatedNumbers: true }])
    expect((await restoredMachine(from, options)).featureLevel).toBe(2);
});

test("states that have no feature level yet are restored as a cluster of the lowest level", async () => {
  const from = path.join(root, "no level");
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("visits", 1));
  await cluster.backUp();
  const { data } = (await restore(from, {})) as { data: string };
  const { identity } = await readKnownDirectory(nodePorts(() => undefined).openDisk(data));
  expect(identity?.featureLevel).toBe(2);
});

test("users can log in after a restore only if the operator says so", async () => {
  const from = path.join(root, "choice of users");
  const cluster = new WrittenCluster(from);
  const user = { name: "shop", read: [""], write: [], isAdmin: false, tokenHashes: ["ab"], limits: { keys: 5 } };
  const value = Buffer.from(JSON.stringify([{ ...user, exhausted: [], disconnects: 0, sessionsEndedAtMs: 0 }]));
  const set = { type: "set", condition: "always", returnPrevious: false, expiry: { type: "clear" } } as const;
  cluster.apply(0, { ...set, database: systemDatabase, key: Buffer.from("users"), value });
  await cluster.backUp();
  const ask = (typed: string, isTTY: boolean) => {
    const [input, output] = [new PassThrough().end(typed), new PassThrough()].map((each) =>
      Object.assign(each, { isTTY }),
    );
    return new RestoreChoices({}, { input, output }).options.prepareSystem(cluster.machine, []);
  };
  await expect(ask("keep\n", false)).rejects.toThrow("Add --users keep or --users disable");
  await expect(ask("yes\n", true)).rejects.toThrow("Add --users keep or --users disable");
  expect([await ask("\nKeep\n", true), await ask("disable\n", true)]).toMatchObject([[], [{ type: "set" }]]);
  expect(usersIn(await restoredMachine(from, { users: "keep" }))).toMatchObject([user]);
  expect(usersIn(await restoredMachine(from, { users: "disable" }))).toMatchObject([{ ...user, tokenHashes: [] }]);
});

test("plans, the plan of a customer and its usage are restored as they were at the moment", async () => {
  const from = path.join(root, "plans");
  const cluster = new WrittenCluster(from);
  const withMax = (max: number) => ({ plans: { pro: { total: { meter: "tokens", max } } } });
  const rules = withPlans([], 0, withMax(100));
  const name = { database: 0, key: Buffer.from("api:{acme}") };
  cluster.apply(0, { type: "adoptRules", database: null, list: { version: 1, rules } });
  cluster.apply(1, { type: "setPlan", ...name, plan: Buffer.from("pro") });
  await cluster.backUp();
  await cluster.archive(10, add("api:total:{acme}", 30));
  const raised = withPlans(rules, 0, withMax(500));
  await cluster.archive(20, { type: "adoptRules", database: null, list: { version: 2, rules: raised } });
  for (const [second, size] of [
    [15, 100],
    [20, 500],
  ] as const) {
    const machine = await restoredMachine(from, { at: secondMs(second) });
    const [plan, isOwnPlan, limit] = itemsOf(machine.read({ type: "limits", ...name, attributes: [] }));
    expect(Buffer.from(bytesOf(plan)).toString()).toBe("pro");
    expect([isOwnPlan, ...itemsOf(limit).slice(1, 3)].map(numberOf)).toEqual([1, size, size - 30]);
  }
});
