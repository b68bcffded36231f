/**
 * A server that was off for a weekend: its clock is days ahead of the log, and is trusted after a minute. Until then, no
 * answer depends on which of the two times is right.
 */
import { type Command, CounterMachine, type ExpiryChange } from "@quipu/state";
import { beforeEach, expect, test } from "vitest";
import { Replica } from "../src/mod.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { get, text } from "./replica-world.ts";
import { ScriptedLog } from "./scripted-log.ts";

const hourMs = 3_600_000;
const dayMs = 24 * hourMs;

let clock: ManualClock;
let log: ScriptedLog;
let replica: Replica;

beforeEach(async () => {
  clock = new ManualClock();
  log = new ScriptedLog();
  replica = await start(1);
  await write(set("night", { type: "in", ms: 5 * hourMs }));
  await write(set("month", { type: "in", ms: 30 * dayMs }));
  replica.close();
  clock.advance(60 * hourMs);
  replica = await start(2);
});

async function start(incarnation: number, isConfirmedByUptime?: () => boolean): Promise<Replica> {
  const onFatal = (error: unknown): never => {
    throw error;
  };
  const machine = new CounterMachine();
  const latest = { logTimeMs: 0, isConfirmedByUptime };
  const started = new Replica({ log, machine, clock, identity: { node: 1, incarnation }, latest, onFatal });
  const isServing = started.start();
  await clock.settle();
  await isServing;
  return started;
}

async function write(command: Command): Promise<string> {
  const caller = new RecordingCaller();
  replica.submit(caller, 1, { type: "write", command });
  await clock.settle();
  return caller.replies.join();
}

/** A minute, plus the time until the next tick. */
async function untilBelieved(): Promise<void> {
  for (let second = 0; second < 70; second++) {
    clock.advance(1_000);
    await clock.settle();
  }
  expect(replica.statistics.clockDoubt).toBeUndefined();
}

function set(key: string, expiry: ExpiryChange): Command {
  const fields = { database: 0, key: text(key), value: text("7"), condition: "always", returnPrevious: false } as const;
  return { type: "set", ...fields, expiry };
}

function add(id: string, bornAtMs: number | null): Command {
  const command = { type: "add", database: 0, key: text("paid"), delta: 5 } as const;
  return { type: "once", id: text(id), retentionMs: dayMs, bornAtMs, command };
}

const valueOf = (key: string): unknown => replica.machine.read(get(key));
const secondsLeft = (key: string): unknown =>
  replica.machine.read({ type: "timeToLive", database: 0, key: text(key), unit: "s", absolute: false });
const inDoubt = { type: "error", code: "OVERLOADED", detail: { type: "timeInDoubt" } };
const seven = { type: "integer", value: 7 };

test("the status shows how far the clock is ahead, and when it will be trusted", () => {
  expect(replica.statistics.clockDoubt).toEqual({ aheadMs: 60 * hourMs, believedInMs: 60_000 });
});

test("a request repeated after the minute counts once, and new keys with a time are accepted", async () => {
  expect(await write(add("order-1", null))).toBe("1:5");
  expect(await write(add("order-2", clock.wallMs()))).toBe("1:10");
  await untilBelieved();
  expect(await write(add("order-1", null))).toBe("1:5");
  expect(await write(add("order-2", clock.wallMs() - 70_000))).toBe("1:10");
});

test("an expiry time is accepted during the minute, but a lifetime is not", async () => {
  expect(await write(set("lease", { type: "in", ms: hourMs }))).toContain("OVERLOADED");
  await write(set("offer", { type: "at", ms: clock.wallMs() + hourMs }));
  expect(secondsLeft("offer")).toEqual(inDoubt);
  await untilBelieved();
  expect(valueOf("lease")).toEqual({ type: "nil" });
  expect(secondsLeft("offer")).toEqual({ type: "integer", value: 3530 });
});

test("a key that expired while the server was off is never read, not even just after the clock is trusted", async () => {
  const seen = new Set<string>();
  for (let step = 0; step < 700; step++) {
    seen.add(JSON.stringify([valueOf("night"), valueOf("month")]));
    clock.advance(100);
    await clock.settle();
  }
  expect([...seen]).toEqual([inDoubt, { type: "nil" }].map((night) => JSON.stringify([night, seven])));
});

test("there is no doubt if the uptime confirms the clock", async () => {
  replica.close();
  replica = await start(3, () => true);
  expect(valueOf("night")).toEqual({ type: "nil" });
  expect(await write(set("lease", { type: "in", ms: hourMs }))).not.toContain("OVERLOADED");
});

test("a clock that is corrected within the minute has expired nothing", async () => {
  clock.advance(20_000);
  clock.wallOffsetMs -= 60 * hourMs;
  await untilBelieved();
  expect(valueOf("night")).toEqual(seven);
  expect(secondsLeft("night")).toEqual({ type: "integer", value: 5 * 3600 - 90 });
});
