/** The appends of all logs of a node wait in one queue, and leave in one request in the `store` stage of a turn. */
import { createHook } from "node:async_hooks";
import { QuipuError, SeededRandom } from "@quipu/core";
import { ManualClock } from "@quipu/simulator/testing";
import { expect, onTestFinished, test, vi } from "vitest";
import { type ExternalEngineSettings } from "../src/engines/external/settings.ts";
import { externalEngine, type ExternalService, type LogAppend, type Loglet, type LogHead } from "../src/mod.ts";

const record = Uint8Array.of(1);
const empty = { nextBatch: 1, tail: 1, firstBatch: 1, trimmedUpTo: 0, sealed: false, token: "0", needsRollover: false };

/** Logs that have each written a batch, on a service whose requests the test answers. */
async function logsOf(count: number, settings: Partial<ExternalEngineSettings> = {}) {
  const clock = new ManualClock();
  const requests: { appends: readonly LogAppend[]; answer: () => void; fail: (error: Error) => void }[] = [];
  const headAfter = ({ at, tail }: LogAppend): LogHead => ({
    ...at,
    nextBatch: at.nextBatch + 1,
    tail,
    token: `${at.nextBatch}`,
  });
  const service = {
    hasChains: true,
    valueBytesMax: 1000,
    openLog: () => Promise.resolve({ head: () => Promise.resolve(empty) }),
    appendAll: (appends: readonly LogAppend[]) =>
      new Promise((resolve, fail) => requests.push({ appends, answer: () => resolve(appends.map(headAfter)), fail })),
  } as unknown as ExternalService;
  const engine = externalEngine({
    service,
    clock,
    random: new SeededRandom(1),
    settings: { pollMs: 1e9, ...settings },
  });
  const logs: Loglet[] = [];
  for (let i = 0; i < count; i++) {
    const log = await engine.open(`{"log":"l${i}"}`);
    onTestFinished(() => log.close());
    logs.push(log);
    const appended = log.append([record]);
    await clock.settle();
    requests.pop()?.answer();
    await appended;
  }
  /** Appends to the logs with these indexes. */
  const append = (...indexes: number[]) =>
    indexes.map((i) => (logs[i] as Loglet).append([record]).catch((error: QuipuError) => error));
  /** Each request so far, as its logs with their tails. */
  const sent = () => requests.map(({ appends }) => appends.map(({ name, tail }) => `${name}:${tail}`).join(" "));
  return { clock, requests, append, sent };
}

test("what the shards close in a turn leaves in that turn, in one request", async () => {
  const { clock, append, sent } = await logsOf(3);
  let atEnd: string[] = [];
  clock.endOfTurn(() => {
    void append(0, 1, 1, 2);
    clock.endOfTurn(() => (atEnd = sent()), "store");
  }, "close");
  await clock.settle();
  expect(atEnd).toEqual(["l0:3 l1:4 l2:3"]);
});

test("a batch is cut when it leaves, so all that came during a request shares the next one", async () => {
  const { clock, requests, append, sent } = await logsOf(2);
  for (const log of [0, 1, 1, 0, 1]) {
    void append(log);
    await clock.settle();
  }
  requests[0]?.answer();
  await clock.settle();
  expect(sent()).toEqual(["l0:3", "l1:5 l0:4"]);
});

test("the logs that a full request leaves out go first in the next", async () => {
  const { clock, requests, append, sent } = await logsOf(3, { requestLogsMax: 2 });
  void append(0, 1, 2);
  await clock.settle();
  void append(0, 1);
  requests[0]?.answer();
  await clock.settle();
  expect(sent()).toEqual(["l0:3 l1:3", "l2:3 l0:4"]);
});

test("what has waited too long behind a request without an answer is refused, and not sent into the outage", async () => {
  const { clock, requests, append, sent } = await logsOf(2);
  const [left] = append(0);
  await clock.settle();
  const [waiting] = append(1);
  clock.advance(6_000);
  requests[0]?.fail(new QuipuError("LOG_APPEND_UNKNOWN", "no answer"));
  await clock.settle();
  expect(sent()).toEqual(["l0:3"]);
  expect(await left).toMatchObject({ code: "LOG_APPEND_UNKNOWN", outcome: "unknown" });
  expect(await waiting).toMatchObject({ code: "NOQUORUM", outcome: "definite" });
});

test.each([
  ["a single caller of a slow service", 100, 1, 0],
  ["several callers of a fast one", 3, 2, 0],
  ["several callers of a slow one", 100, 2, 5],
])("for %s (%d ms, %d appends), the next request waits %d ms", async (_, requestMs, callers, waitMs) => {
  const { clock, requests, append } = await logsOf(1);
  let waitedMs = 0;
  for (let round = 0; round < 10; round++) {
    void append(...Array.from({ length: callers }, () => 0));
    await clock.settle();
    for (waitedMs = 0; requests.length === 0; waitedMs++) {
      clock.advance(1);
      await clock.settle();
    }
    clock.advance(requestMs);
    requests.pop()?.answer();
    await clock.settle();
  }
  expect(waitedMs).toBe(waitMs);
});

test("an append costs one turn, no timer, and two promises besides the service's own", async () => {
  const { clock, requests, append } = await logsOf(1);
  const timers = vi.spyOn(clock, "setTimer");
  const stages: [() => void, string | undefined][] = [];
  vi.spyOn(clock, "endOfTurn").mockImplementation((work, stage) => void stages.push([work, stage]));
  let promises = 0;
  const hook = createHook({ init: (_, type) => void (promises += Number(type === "PROMISE")) }).enable();
  const [appended] = append(0);
  stages[0]?.[0]();
  requests[0]?.answer();
  const result = await appended;
  hook.disable();
  expect(result).toEqual({ first: 2, last: 2 });
  expect(stages.map(([, stage]) => stage)).toEqual(["store"]);
  expect(timers).not.toHaveBeenCalled();
  // The test's own are the service's, a `catch` and an `await`.
  expect(promises - 3).toBe(2);
});

test("in an outage, the appends behind one that is late are refused with it", async () => {
  const { clock, requests, append } = await logsOf(1);
  const outcomes = append(0);
  await clock.settle();
  clock.advance(5_000);
  outcomes.push(...append(0));
  clock.advance(1_000);
  requests[0]?.fail(new QuipuError("NOQUORUM", "unreachable"));
  const codes: unknown[] = [];
  for (const outcome of outcomes) void outcome.then((error) => codes.push((error as QuipuError).code));
  await clock.settle();
  expect(codes).toEqual(["NOQUORUM", "NOQUORUM"]);
});
