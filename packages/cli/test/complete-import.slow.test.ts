/** The import of a complete export loses and replaces nothing silently, whatever the server has already. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { dumpRecordOf } from "@quipu/connectors/import-export/read-dump";
import { dumpEnd, headLines } from "@quipu/connectors/import-export/write-dump";
import { ClusterExport, CounterMachine, encodeRules } from "@quipu/state";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { adminSecret, type Client, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { expect, test } from "vitest";
import { exportTo, fill, quipu, run } from "./export-fixtures.ts";

const root = temporaryDirectory();
const fromIn = (days: number) => `FROM ${new Date(Date.now() + days * 86_400_000).toISOString().slice(0, 10)}`;

async function openPair(name: string, shards = 1) {
  const [source, copy] = await Promise.all([openSecured(), openSecured({ shards })]);
  const [atSource, atCopy] = [await source.client(adminSecret), await copy.client(adminSecret)];
  const file = path.join(root, `${name}.jsonl`);
  const importWith = async (flags = "") => {
    const { code, stdout, stderr } = await quipu(copy, `import ${file} --output json ${flags}`.trim());
    expect(stdout, stderr).not.toBe("");
    const { problems, badLines } = JSON.parse(stdout) as { problems: { key: string; why: string }[]; badLines: object };
    return { code, problems: Object.fromEntries(problems.map(({ key, why }) => [key, why])), badLines };
  };
  return {
    atSource,
    atCopy,
    copy,
    file,
    importWith,
    exportNow: (flag = "") => exportTo(source, `${file} ${flag}`.trim()),
  };
}

test.each(["", "--database 0"])("nested rules keep their windows, in whatever order they changed: %s", async (flag) => {
  const { atSource, atCopy, exportNow, importWith } = await openPair(`rules${flag.length}`);
  await atSource("Q.PLANS", "APPLY", JSON.stringify({ plans: { free: {} } }));
  // A change from one of these schedules to the other would move the end of the current window.
  await fill(atSource, [
    ...[`Q.RULE SET use:acme EVERY week ${fromIn(-8)}`, `Q.RULE SET use: EVERY week ${fromIn(-12)}`],
    ...[`Q.RULE SET own:acme EVERY week ${fromIn(-12)}`, `Q.RULE SET own: EVERY week ${fromIn(-8)}`],
    ...["Q.RULE SET use:pro: KEEP 12 MAX 1000", "Q.RULE SET use:pro:big MIN 500", "Q.RULE SET use: MAX 100"],
    ...["Q.RULE SET use:acme MAX 9", "Q.RULE SET own:acme MAX 9"],
    ...["Q.RULE SET a EVERY month", "Q.RULE SET api: KEEP 12"],
  ]);
  await exportNow(flag);
  expect(await importWith()).toMatchObject({ code: 0 });
  const rulesAt = async (client: Client) => ((await client("Q.RULE", "LIST")) as unknown[]).map(String).toSorted();
  expect(await rulesAt(atCopy)).toEqual(await rulesAt(atSource));
  const questions = ["use:acme", "own:acme"].flatMap((key) => [`INCR ${key}`, `PEXPIRETIME ${key}`]);
  expect(await run(atCopy, questions)).toEqual(await run(atSource, questions));
});

test("the copy remembers the changes of windows that the source had", async () => {
  const { atSource, atCopy, exportNow, importWith } = await openPair("history");
  // For one of the two, the change moves the end of the current window.
  for (const [prefix, before, after] of [
    ["use:", -12, -8],
    ["own:", -8, -12],
  ] as const) {
    const weekly = (days: number) => `EVERY week ${fromIn(days)}`;
    await fill(atSource, [`Q.RULE SET ${prefix}acme ${weekly(after)}`, `Q.RULE SET ${prefix} ${weekly(before)}`]);
    await fill(atSource, [`Q.RULE SET ${prefix} ${weekly(after)}`, `Q.RULE DEL ${prefix}acme`]);
  }
  await exportNow();
  expect(await importWith()).toMatchObject({ code: 0 });
  const keys = ["use:acme", "use:other", "own:acme", "own:other"];
  const questions = keys.flatMap((key) => [`INCR ${key}`, `PEXPIRETIME ${key}`]);
  expect(await run(atCopy, questions)).toEqual(await run(atSource, questions));
});

test("a copy with keys keeps its own changes of windows", async () => {
  const { atSource, atCopy, exportNow, importWith } = await openPair("own-history");
  const weekly = (prefix: string, days: number) => `Q.RULE SET ${prefix} EVERY week ${fromIn(days)}`;
  await fill(atCopy, [weekly("use:", -12), weekly("use:", -8), weekly("own:", -8), weekly("own:", -12)]);
  // The export lists all windows, because one of them has changed.
  await fill(atSource, [weekly("use:", -8), weekly("own:", -12), weekly("other:", -8), weekly("other:", -12)]);
  const endsOf = async (client: Client, name: string) => {
    await fill(client, [`INCR use:${name}`, `INCR own:${name}`]);
    return [await client("PEXPIRETIME", `use:${name}`), await client("PEXPIRETIME", `own:${name}`)];
  };
  const ends = await endsOf(atCopy, "before");
  expect(await endsOf(atSource, "source")).not.toEqual(ends);
  await exportNow();
  expect(await importWith()).toMatchObject({ code: 0 });
  expect(await endsOf(atCopy, "after")).toEqual(ends);
});

test("a window of a fixed length keeps the offset that its zone had", async () => {
  const { atCopy, file, importWith } = await openPair("offset");
  // Berlin has never had this offset, so the words alone can't give it.
  const offsets = [{ fromMs: 0, offsetMs: 1_800_000 }];
  const zoned = { zone: "Europe/Berlin", offsets, knownUntilMs: Number.MAX_SAFE_INTEGER };
  const window = { unit: "ms", count: 21_600_000, anchorMs: -1_800_000, ...zoned } as const;
  const rules = [{ database: 0, prefix: Buffer.from("use:"), window }];
  const whole = new ClusterExport();
  whole.note(new CounterMachine());
  const head = { atMs: Date.now(), users: [], rules, scripts: [], shared: whole.shared };
  writeFileSync(file, [...headLines(head), dumpEnd].join(""));
  expect(await importWith()).toMatchObject({ code: 0 });
  await fill(atCopy, ["INCR use:a"]);
  expect(Number(await atCopy("PEXPIRETIME", "use:a")) % 3_600_000).toBe(1_800_000);
});

test("a written rule keeps the server's zone, and FORCE holds only for its own line", async () => {
  const { atCopy, file, importWith, copy } = await openPair("written");
  await fill(atCopy, ["Q.RULE SET day: EVERY day ZONE Europe/Berlin", "MSET a -1 b -1"]);
  const write = (rules: object) => {
    const lines = Object.entries(rules).map(([rule, properties]) => JSON.stringify({ rule, properties }));
    writeFileSync(file, lines.join("\n"));
  };
  write({ "day:": "MAX 9 EVERY day", a: "MIN 0 FORCE" });
  expect(await importWith()).toMatchObject({ code: 0 });
  expect(String(await atCopy("Q.RULE", "LIST", "day:"))).toContain("MAX 9 EVERY day ZONE Europe/Berlin");
  write({ a: "MIN 1 FORCE", b: "MIN 0" });
  expect((await quipu(copy, `import ${file}`)).stderr).toContain("1 counter breaks the rule: b");
});

test("after a rehearsal, keys that lack a later grant or window are named, and credit doesn't become permanent", async () => {
  const { atSource, atCopy, exportNow, importWith } = await openPair("rehearsed");
  const closeWindow = async (id: string) => {
    await fill(atSource, ["INCRBY use:{a} 3"]);
    await sleep(5);
    await fill(atSource, [`Q.NEWPERIOD use:{a} ${id}`]);
  };
  await fill(atSource, ["Q.RULE SET use: EVERY year KEEP 12", "Q.PERIOD use:{a} EVERY year"]);
  await fill(atSource, ["Q.GRANT credit first 5", "Q.GRANT same only 5", "Q.GRANT tried only 5"]);
  await closeWindow("first");
  await exportNow();
  for (let round = 0; round < 2; round++) expect(await importWith()).toMatchObject({ code: 0 });
  await fill(atCopy, ["DECR tried"]);
  await fill(atSource, [`Q.GRANT credit second 7 EXPIRES ${Date.now() + 86_400_000}`]);
  await closeWindow("second");
  await exportNow();
  const { code, problems } = await importWith("--overwrite");
  expect(problems).toEqual({
    credit: expect.stringContaining("without the grant second"),
    tried: "5 in the source, 4 in Quipu",
    "use:{a}": expect.stringContaining("without the 3 used until"),
  });
  expect([code, await atCopy("GET", "credit")]).toEqual([1, "5"]);
});

test("a rerun keeps a customer's later plan, period and key rule, unless it overwrites", async () => {
  const { atSource, atCopy, exportNow, importWith } = await openPair("changed");
  const planOf = (max: number) => ({ tokens: { meter: "tokens", max, every: "period" } });
  const plans = { period: { every: "month" }, plans: { free: planOf(1), pro: planOf(100) } };
  await atSource("Q.PLANS", "APPLY", JSON.stringify(plans));
  await fill(atSource, ["Q.PLAN api:{a} free", "Q.PERIOD api:{b} EVERY year", "SET seats 0", "Q.BOUND seats MAX 1"]);
  await exportNow();
  expect(await importWith()).toMatchObject({ code: 0 });
  await fill(atCopy, ["Q.PLAN api:{a} pro", "Q.PERIOD api:{b} EVERY week", "Q.BOUND seats MAX 100 WARN ABOVE 90"]);
  expect((await importWith()).problems).toEqual({
    "api:{a}": expect.stringContaining("another plan"),
    "api:{b}": expect.stringContaining("another billing period"),
    seats: expect.stringContaining("another key rule"),
  });
  const available = () => atCopy("Q.AVAILABLE", "api:tokens:{a}", "seats");
  expect(await available()).toEqual([100, 100]);
  expect(await importWith("--overwrite")).toMatchObject({ code: 0 });
  expect(await available()).toEqual([1, 1]);
  expect((await importWith()).problems).not.toHaveProperty("seats");
});

test("a hold that lacks a part is named, and books nothing", async () => {
  const { atSource, atCopy, exportNow, importWith } = await openPair("part", 3);
  await fill(atSource, ["MSET a 10 b 10 c 10", "Q.HOLD cart 600000 ADD a -1 ADD b -2 ADD c -3"]);
  await exportNow();
  await fill(atCopy, ["SET b 10"]);
  const { code, problems } = await importWith();
  expect([code, problems]).toEqual([1, { cart: expect.stringContaining("this hold can't be settled") }]);
  expect(await atCopy("Q.SETTLE", "cart")).toMatch(/^-/);
  expect(await atCopy("MGET", "a", "b", "c")).toEqual(["10", "10", "10"]);
});

test("the stored form of a rule can't bring other rules along", () => {
  const rules = ["a", "b"].map((prefix) => ({ database: 0, prefix: Buffer.from(prefix), maximum: 1 }));
  const stored = Buffer.from(encodeRules({ version: 0, rules })).toString("base64");
  expect(() => dumpRecordOf({ rule: "a", properties: "MAX 1", stored })).toThrow("this is not one rule");
});

test("the empty file that a failed export leaves behind is refused", async () => {
  const { file, importWith } = await openPair("empty");
  writeFileSync(file, "");
  expect(await importWith()).toMatchObject({ code: 1, badLines: [{ why: expect.stringContaining("empty") }] });
});
