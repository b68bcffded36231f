/** Q.USAGE and Q.PLANS REFUSED on five shards: invoices and rankings. */
import { usageCsvRow } from "@quipu/core";
import { expect, test } from "vitest";
import { openPlansServer, plansFile, type PlansServer } from "./plans-server.ts";

type Row = [
  customer: string,
  limit: string,
  startMs: number,
  endMs: number,
  included: number,
  paid: number,
  debt: number,
  unconfirmed: number,
  isFinal: number,
];

async function pagesOf({ run }: PlansServer, words: string): Promise<Row[][]> {
  const pages: Row[][] = [];
  let cursor = "0";
  do {
    const [next, rows] = (await run(`Q.USAGE api: ${words} CURSOR ${cursor}`.replace("  ", " "))) as [string, Row[]];
    pages.push(rows);
    cursor = next;
  } while (cursor !== "0");
  return pages;
}

const rowsOf = async (server: PlansServer, words: string): Promise<Row[]> => (await pagesOf(server, words)).flat();
const [january, february] = [Date.parse("2027-01-01"), Date.parse("2027-02-01")];

test("a period is final once its passes have ended, and then has all their usage", async () => {
  const server = await openPlansServer();
  const { run, apply, jumpTo } = server;
  await apply(plansFile);
  await run("Q.PLAN api:{acme} pro");
  await run("Q.GRANT api:credit:{acme} payment 300");
  await run("Q.ADMIT api:{acme} USE tokens 900");
  expect(await rowsOf(server, "")).toEqual([["acme", "monthly", january, february, 900, 0, 0, 0, 0]]);
  await jumpTo("2027-01-31T23:50Z");
  await run("Q.ADMIT api:{acme} ID job FOR 3600000 ESTIMATE tokens 50");
  await jumpTo("2027-02-01T00:10Z");
  expect(await rowsOf(server, "PERIOD 2027-01")).toEqual([["acme", "monthly", january, february, 900, 0, 0, 0, 0]]);
  await run("Q.REPORT api:{acme} job FINISH TOTAL tokens 450");
  const final = [["acme", "monthly", january, february, 1000, 300, 50, 0, 1]];
  expect(await rowsOf(server, "PERIOD 2027-01")).toEqual(final);
  expect(await rowsOf(server, "AFTER 2027-01-01 UNTIL 2027-02-01 CUSTOMER acme LIMIT monthly")).toEqual(final);
  expect([
    await rowsOf(server, ""),
    await rowsOf(server, "PERIOD 2027-02"),
    await rowsOf(server, "PERIOD 2027-01 CUSTOMER acm"),
  ]).toEqual([[], [], []]);
  // The allowance outlives the last plan that had it.
  await apply({ default: "free", plans: { free: {}, pro: {} } });
  expect(await rowsOf(server, "PERIOD 2027-01")).toEqual(final);
});

test("consecutive months bill each period once, in every zone and on every billing day", async () => {
  const server = await openPlansServer();
  await server.apply(plansFile);
  const periods = { east: "ZONE Pacific/Kiritimati", west: "ZONE Etc/GMT+12", mid: "FROM 2026-12-17", utc: "ZONE UTC" };
  for (const [name, words] of Object.entries(periods)) await server.run(`Q.PERIOD api:{${name}} EVERY month ${words}`);
  for (const [at, time] of ["2027-01-11", "2027-02-11", "2027-03-11"].entries()) {
    await server.jumpTo(time);
    for (const name of Object.keys(periods)) await server.run(`Q.ADMIT api:{${name}} USE tokens ${at + 1}`);
  }
  await server.jumpTo("2027-05-01");
  const months = await Promise.all(
    ["2026-12", "2027-01", "2027-02", "2027-03", "2027-04"].map((month) => rowsOf(server, `PERIOD ${month}`)),
  );
  expect(months.map((rows) => rows.map((row) => row[4]).join(""))).toEqual(["", "1111", "2222", "3333", ""]);
});

test("a customer's values of an attribute are summed in one row, also if its slot takes many reads", async () => {
  const server = await openPlansServer();
  const monthly = { ...plansFile.plans.pro.monthly, per: "key", included: 2 };
  await server.apply({ default: "pro", plans: { pro: { monthly } } });
  await server.run("Q.GRANT api:credit:{big} payment 100000");
  const numbers = Array.from({ length: 1_200 }, (_, number) => number);
  await Promise.all(numbers.map((number) => server.run(`Q.ADMIT api:{big} USE tokens 3 PER key k${number}`)));
  await Promise.all(numbers.map((number) => server.run(`Q.ADMIT api:{c${number}} USE tokens 1 PER key k`)));
  const pages = await pagesOf(server, "");
  expect(pages.length).toBeGreaterThan(1);
  expect(
    pages
      .flat()
      .map(([customer]) => customer)
      .toSorted(),
  ).toEqual(["big", ...numbers.map((number) => `c${number}`)].toSorted());
  expect(
    pages
      .flat()
      .find(([customer]) => customer === "big")
      ?.slice(4),
  ).toEqual([2400, 1200, 0, 0, 0]);
  expect((await rowsOf(server, "TOP 3")).map(([customer]) => customer)).toEqual(["big", "c0", "c1"]);
});

test("the ranking sums a customer's periods, for each allowance", async () => {
  const server = await openPlansServer();
  const pro = {
    daily: { meter: "tokens", included: 100, every: "day" },
    calls: { meter: "requests", included: 9, every: "period" },
  };
  await server.apply({ default: "pro", plans: { pro } });
  await server.run("Q.ADMIT api:{once} USE tokens 70 USE requests 5");
  for (const day of [11, 12]) {
    await server.jumpTo(`2027-01-${day}T10:00Z`);
    await server.run("Q.ADMIT api:{twice} USE tokens 40 USE requests 1");
  }
  await server.jumpTo("2027-02-25");
  expect(await rowsOf(server, "PERIOD 2027-01 TOP 1")).toEqual([
    ["once", "calls", january, february, 5, 0, 0, 0, 1],
    ["twice", "daily", Date.parse("2027-01-11"), Date.parse("2027-01-13"), 80, 0, 0, 0, 1],
  ]);
  // The daily periods of January are gone by now, and the invoice must not look complete without them.
  await server.jumpTo("2027-04-01");
  await expect(rowsOf(server, "PERIOD 2027-01")).rejects.toThrow(
    "daily keeps only the periods that end after 2027-01-29",
  );
  expect(await rowsOf(server, "PERIOD 2027-01 LIMIT calls")).toHaveLength(2);
});

test("the customers whom an unenforced limit would have refused are ranked", async () => {
  const { run, apply } = await openPlansServer();
  await apply({ ...plansFile, default: "pro" });
  for (const [name, times] of [
    ["a", 1],
    ["b", 4],
    ["c", 3],
    ["d", 2],
  ] as const)
    for (let time = 0; time < times; time++) await run(`Q.ADMIT api:{${name}} USE tokens 10`);
  await run("SET api:other.refused:{x} 99");
  expect(await run("Q.PLANS REFUSED api: TOP 2")).toEqual([
    ["b", "trial", 3],
    ["c", "trial", 2],
  ]);
  expect(await run("Q.PLANS REFUSED api: LIMIT monthly")).toEqual([]);
});

test.each([
  ["nothing:", "there are no plans under nothing:"],
  ["api: PERIOD 2027-13", "a month such as 2027-01"],
  ["api: PERIOD 2027-01 AFTER 2027-01-01", "either a period"],
  ["api: AFTER 2027-02-01 UNTIL 2027-01-01", "swap the two times"],
  ["api: TOP 0", "top must be"],
  ["api: TOP 5 CURSOR 7", "invalid cursor"],
  ["api: CURSOR 16384", "invalid cursor"],
  ["api: CUSTOMER a}:{b", "no braces or colons"],
  ["api: LIMIT trial", "trial is not an allowance"],
  ["api: LIMIT *", "have no limit *"],
])("Q.USAGE %s is refused", async (words, text) => {
  const { run, apply } = await openPlansServer();
  await apply(plansFile);
  await expect(run(`Q.USAGE ${words}`)).rejects.toThrow(text);
});

test("a customer's name stays text in a spreadsheet", () => {
  const row = { customer: '=HYPERLINK("x")', limit: "monthly", startMs: january, endMs: february, isFinal: true };
  expect(usageCsvRow({ ...row, included: 1n, paid: 2n, debt: 3n, unconfirmed: 4n })).toBe(
    `"'=HYPERLINK(""x"")",monthly,2027-01-01T00:00:00.000Z,2027-02-01T00:00:00.000Z,1,2,3,4,final\n`,
  );
});
