/** `quipu top`: what it shows, and what its keys do. */
import type { OpenHold, Overview } from "@quipu/page";
import { expect, test } from "vitest";
import { afterKey, OpenedCounter, type TopScreen, topText, type TopView } from "../src/commands/run-top.ts";

const nowMs = 1_800_000_000_000;
const counter = (key: string, value: string) => ({ database: 0, key, value });
const overview: Overview = {
  user: { name: "admin", isAdmin: true, read: [], rules: [], write: [""] },
  backup: { state: "off" },
  health: {
    level: "warning",
    sentence: "n3 is away.",
    remedies: [{ when: "Now", command: "quipu start", asksNode: false }],
  },
  cluster: {
    ...{ name: "n1", version: "1.0.0", engine: "raft", keys: 3, respPort: 7379, respHost: "::", shards: [] },
    capacity: [],
    databases: [0],
    nodes: [
      {
        ...{ name: "n1", isLeader: true, isReachable: true, isReady: true },
        ...{ membership: "voter", isDrained: false, commandsPerSecond: 1200, lag: 0, problem: null, http: null },
      },
    ],
  },
  counters: {
    busiest: [
      { ...counter("visits", "1234567"), share: 0.9 },
      { ...counter("mug", "9"), share: 0.1 },
    ],
    scarce: [{ ...counter("mug", "9"), left: "4" }],
    empty: [{ ...counter("shirt\u001b[31m", "2"), left: "0" }],
    emptyCount: 1,
    emptyByDatabase: [[0, 1]],
  },
  transactions: [],
  holds: {
    open: 3,
    isWhole: false,
    oldest: [
      {
        ...{ database: 0, id: "cart:1", owner: "anna", openedAtMs: nowMs - 61_000, expiresAtMs: nowMs + 9_000 },
        amounts: [{ key: "mug", delta: "-5" }],
      },
    ],
  },
  day: { lastAtMs: null, events: [] },
};
const screen: TopScreen = {
  ...{ columns: 200, linesMax: 200, endpoint: "http://127.0.0.1:7380", nowMs },
  amounts: { counter: { value: "9" }, available: "4", held: "5", room: null, holds: 3 },
};
const begin: TopView = { sort: "left", chosen: 0, opened: undefined };
const press = (...keys: readonly string[]): string =>
  topText(
    overview,
    keys.reduce((view, key) => afterKey(view, key, overview), begin),
    screen,
  );
const [up, down, escape, enter] = ["\u001b[A", "\u001b[B", "\u001b", "\r"] as const;

test("the first view has health, counters with the least left, holds and nodes", () => {
  expect(press()).toBe(`n3 is away.
  Now: quipu start

   counter  value  available  changes
-  -------  -----  ---------  -------
>  shirt        2          0
   mug          9          4    10.0%

hold    owner  held     age  expires in
------  -----  ------  ----  ----------
cart:1  anna   mug -5  61 s         9 s
and 2 more

node  state   commands/s  lag
----  ------  ----------  ---
n1    leader       1,200    0

quipu top | q quit, up/down select, Enter open, s sort | http://127.0.0.1:7380`);
});

test("while the server is looking through its counters, it does not say that there are none", () => {
  const counters = { ...overview.counters, scarce: null, empty: [] };
  const transactions = [{ id: "1203-2-7-4711", state: "prepared", ageMs: 20_000, shards: [0, 1] }] as const;
  const text = topText({ ...overview, counters, transactions }, begin, screen);
  expect(text).toContain("\n\nscanning counters\n\n");
  expect(text).toContain("\nTransaction 1203-2-7-4711 is stuck: quipu transactions\n");
});

test("it says that no holds are open only when it has looked everywhere", () => {
  const textOf = (isWhole) => topText({ ...overview, holds: { open: 0, isWhole, oldest: [] } }, begin, screen);
  expect(textOf(false)).toContain("\nno open holds found so far\n");
  expect(textOf(true)).toContain("\nno open holds\n");
});

test("a node that lacks some shards says how many it shows", () => {
  const textOf = (...placement) => {
    const shards = placement.map((replicas, shard) => ({ shard, replicas }));
    return topText({ ...overview, cluster: { ...overview.cluster, shards } }, begin, screen);
  };
  expect(textOf(["n1", "n2"], ["n2", "n3"], ["n3", "n1"])).toContain("Counters and holds are those of 2 of 3 shards.");
  expect(textOf(["n1", "n2"], ["n3", "n1"])).not.toContain("shards");
});

test.each([
  ["draining", { isDrained: true, drainWaitsFor: "shard 3" }],
  ["drained", { isDrained: true }],
  ["suspected", { isDrained: true, drainWaitsFor: "shard 3", isSuspected: true }],
])("a node is shown as %s", (remark, changes) => {
  const nodes = [{ ...overview.cluster.nodes[0], ...changes }];
  const text = topText({ ...overview, cluster: { ...overview.cluster, nodes } }, begin, screen);
  expect(text).toMatch(new RegExp(`^n1 +leader, ${remark} +1,200`, "m"));
});

test("keys sort, choose, open and close", () => {
  expect(press("s")).toMatch(/> {2}visits +1,234,567 +90\.0%/);
  expect(press("s", down, down, down)).toMatch(/> {2}mug/);
  expect(press(down, up, up)).toMatch(/> {2}shirt/);
  expect(press(down, enter)).toMatch(/counter +mug\nvalue +9\navailable +4\nheld +5\n[^]*cart:1[^]*and 2 more/);
  // A user who may not see holds still learns that there are some.
  expect(press(enter)).toMatch(/3 open holds\n\n.*Esc back/);
  expect(press(down, enter, escape)).toBe(press(down));
});

test("a small terminal shows the health first, and something of everything", () => {
  const many = Array.from({ length: 12 }, (_, index) => ({ ...counter(`stock:${index}`, "9"), left: "4" }));

  const [hold] = overview.holds.oldest;
  const holds = { open: 8, isWhole: true, oldest: Array.from({ length: 8 }, () => hold as OpenHold) };
  const sentence =
    "The cluster cannot accept writes: n1 can reach 1 of 3 voters, but needs 2. Start n2, n3, or check the network.";
  const remedies = [{ when: "If it is lost", command: "quipu cluster replace n2", asksNode: true }];
  const full: Overview = {
    ...overview,
    health: { level: "bad", sentence, remedies },
    counters: { ...overview.counters, scarce: many, empty: [] },
    holds,
  };
  const small = { ...screen, columns: 79, linesMax: 23, endpoint: "http://10.0.0.5:7380" };
  const lines = topText(full, { ...begin, chosen: 11 }, small).split("\n");
  expect(lines.length).toBeLessThanOrEqual(23);
  expect(lines.length).toBeGreaterThan(18);
  expect(Math.max(...lines.map(({ length }) => length))).toBeLessThanOrEqual(79);
  expect(lines.slice(0, 3).join("\n")).toBe(
    `The cluster cannot accept writes: n1 can reach 1 of 3 voters, but needs 2.
Start n2, n3, or check the network.
  If it is lost: quipu cluster replace n2 --endpoint http://10.0.0.5:7380`,
  );
  for (const part of ["> ", "cart:1", "n1"]) expect(lines.some((line) => line.startsWith(part))).toBe(true);
  expect(lines.find((line) => line.startsWith("> "))).toContain("stock:11");
  expect(lines.at(-1)).toBe("quipu top | q quit, up/down select, Enter open, s sort | http://10.0.0.5:7380");
  for (let linesMax = 4; linesMax < 40; linesMax++) {
    expect(topText(full, begin, { ...small, linesMax }).split("\n").length).toBeLessThanOrEqual(linesMax);
  }
});

test("an open counter is read from the node, whether it is listed or not", async () => {
  const asked: string[] = [];
  const read = new Promise<void>((resolve) => {
    const opened = new OpenedCounter(
      (path) => {
        asked.push(path);
        return Promise.reject(new Error("there is no counter a/b"));
      },
      () => {
        expect(opened.amounts).toEqual(new Error("there is no counter a/b"));
        opened.read(undefined);
        expect(opened.amounts).toBeUndefined();
        resolve();
      },
    );
    opened.read({ database: 2, key: "a/b" });
  });
  await read;
  expect(asked).toEqual(["/v1/counters/a%2Fb/available?database=2"]);
});
