/** The logs of a node share statements and connections. */
import { type Clock, lsn, SeededRandom } from "@quipu/core";
import { externalEngine, type ExternalLog, type ExternalService, type LogAppend, type Loglet } from "@quipu/log";
import { type Postgres, postgresMissing, startPostgres } from "@quipu/processes";
import pg from "pg";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { ask, bytes, clock, makeNode, newSchema, type NodeOptions } from "./harness.ts";

let server: Postgres;
let primary = "";

function open(schema: string, options: Partial<NodeOptions> = {}): ExternalService {
  const { service } = makeNode({ endpoints: [primary], schema, requestTimeoutMs: 60_000, ...options });
  onTestFinished(() => service.close());
  return service;
}

function openLogs(service: ExternalService, count: number): Promise<ExternalLog[]> {
  const names = Array.from({ length: count }, (_, i) => `log-${i}`);
  return Promise.all(names.map((name) => service.createLog(name).then(() => service.openLog(name))));
}

function appendAll(service: ExternalService, appends: readonly LogAppend[]) {
  return (service.appendAll as NonNullable<typeof service.appendAll>)(appends);
}

/** Opens loglets that are named `log-0`, `log-1` and so on. */
async function openLoglets(service: ExternalService, count: number, time: Clock = clock): Promise<Loglet[]> {
  await openLogs(service, count);
  const engine = externalEngine({ service, clock: time, random: new SeededRandom(1), settings: { pollMs: 1e9 } });
  const logs = await Promise.all(Array.from({ length: count }, (_, i) => engine.open(`{"log":"log-${i}"}`)));
  for (const log of logs) onTestFinished(() => log.close());
  return logs;
}

/** Returns a function that counts the statements that this process has sent since. */
function countStatements(): () => number {
  const spy = vi.spyOn(pg.Client.prototype, "query");
  onTestFinished(() => spy.mockRestore());
  return () => spy.mock.calls.length;
}

/** Runs `text` in a transaction that keeps its locks until the returned function is called. */
async function hold(text: string): Promise<() => Promise<void>> {
  const client = new pg.Client(primary);
  await client.connect();
  await client.query(`BEGIN; ${text}`);
  return () => client.end();
}

async function untilBlocked(count: number): Promise<void> {
  while ((await ask(primary, "SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock'")).length < count);
}

/** A clock whose time passes only in `advance`. */
function manualClock(): Clock & { advance(ms: number): void } {
  let nowMs = 0;
  const timers = new Set<{ readonly atMs: number; readonly callback: () => void }>();
  return {
    ...clock,
    monotonicMs: () => nowMs,
    setTimer(delayMs, callback) {
      const timer = { atMs: nowMs + delayMs, callback };
      timers.add(timer);
      return () => void timers.delete(timer);
    },
    advance(ms) {
      nowMs += ms;
      for (const timer of timers) if (timer.atMs <= nowMs && timers.delete(timer)) timer.callback();
    },
  };
}

describe.skipIf(postgresMissing() !== undefined)("postgresql with many logs", () => {
  beforeAll(async () => {
    server = await startPostgres({ hasReplica: true, settings: ["deadlock_timeout=20ms"] });
    primary = server.endpoints[0] ?? "";
  }, 120_000);
  afterAll(() => server?.stop());

  test("one statement reads all heads, and one appends to all logs; a conflict or a seal fails no other", async () => {
    const service = open(newSchema());
    const logs = await openLogs(service, 50);
    const statements = countStatements();
    const heads = await Promise.all(logs.map(async (log) => ({ log, head: await log.head() })));
    expect(statements()).toBe(1);
    await logs[7]?.seal();
    for (const { log, head } of heads.slice(20, 21)) await log.append(head, bytes("first"), lsn(2));
    const appended = await appendAll(
      service,
      heads.map(({ log, head }, i) => ({ log, name: `log-${i}`, at: head, batch: bytes(`${i}`), tail: lsn(i + 2) })),
    );
    expect(statements()).toBe(4);
    expect(appended.map((head) => head?.tail)).toEqual(logs.map((_, i) => (i === 7 || i === 20 ? undefined : i + 2)));
    const tails = await Promise.all(logs.map(async (log) => (await log.head()).tail));
    expect(tails).toEqual(logs.map((_, i) => (i === 7 ? 1 : i === 20 ? 2 : i + 2)));
    expect((await logs[33]?.read(1, 100))?.map(String)).toEqual(["33"]);
  });

  test("appends that come while a statement is in flight share the next one", async () => {
    const schema = newSchema();
    const logs = await openLoglets(open(schema), 10);
    const release = await hold(`SELECT FROM "${schema}".logs WHERE log = 'log-0' FOR UPDATE`);
    const appended = [];
    for (const log of logs) {
      appended.push(log.append([bytes("x")]));
      await untilBlocked(1);
    }
    await release();
    expect(await Promise.all(appended)).toEqual(logs.map(() => ({ first: 1, last: 1 })));
    expect(await ask(primary, `SELECT DISTINCT xmin::text FROM "${schema}".batches WHERE number = 1`)).toHaveLength(2);
  });

  test("two nodes that append to the same logs in opposite orders do not deadlock", async () => {
    const schema = newSchema();
    const nodes: { service: ExternalService; appends: LogAppend[] }[] = [];
    for (const service of [open(schema), open(schema)]) {
      const appends = (await openLogs(service, 3)).map(async (log, i) => {
        return { log, name: `log-${i}`, at: await log.head(), batch: bytes(`${nodes.length}`), tail: lsn(2) };
      });
      nodes.push({ service, appends: await Promise.all(nodes.length === 0 ? appends : appends.toReversed()) });
    }
    // Unordered statements would each insert their first row, and wait here for the second.
    const release = await hold(`SELECT FROM "${schema}".logs WHERE log = 'log-1' FOR UPDATE`);
    const appended = Promise.all(nodes.map(({ service, appends }) => appendAll(service, appends)));
    await untilBlocked(2);
    const statements = countStatements();
    await release();
    expect((await appended).flat().filter((head) => head !== undefined)).toHaveLength(3);
    // The loser of a deadlock would have sent its statement again.
    expect(statements()).toBe(0);
  });

  test("an append costs one statement, one turn and no timer", async () => {
    const time = { ...clock };
    const [log] = (await openLoglets(open(newSchema(), { clock: time }), 1, time)) as [Loglet];
    await log.append([bytes("first")]);
    const statements = countStatements();
    const timers = vi.spyOn(time, "setTimer");
    const turns = vi.spyOn(time, "endOfTurn");
    for (let i = 0; i < 100; i++) await log.append([bytes("x")]);
    expect(statements()).toBe(100);
    expect(turns.mock.calls.map(([, stage]) => stage)).toEqual(Array.from({ length: 100 }, () => "store"));
    expect(timers.mock.calls).toEqual([]);
  });

  test("an idle node sends one statement for each tick, whenever its logs were opened", async () => {
    const time = manualClock();
    const service = open(newSchema(), { clock: time });
    const engine = externalEngine({ service, clock: time, random: new SeededRandom(1), settings: { pollMs: 1000 } });
    for (let i = 0; i < 100; i++) {
      const log = await engine.open(await engine.prepare());
      onTestFinished(() => log.close());
      time.advance(4);
    }
    const [other] = await openLogs(service, 1);
    const statements = countStatements();
    for (let step = 0; step < 200; step++) {
      time.advance(100);
      await new Promise((resolve) => setImmediate(resolve));
      await new Promise((resolve) => setImmediate(resolve));
      // Its statement follows the poll, if there was one.
      await other?.head();
    }
    expect(statements() - 200).toBe(20);
  });

  test("blobs that hang leave connections for appends and heads, and all of them use at most four", async () => {
    const schema = newSchema();
    const service = open(schema, { server: { startup: { application_name: "counted" } } });
    const [log] = (await openLogs(service, 1)) as [ExternalLog];
    const release = await hold(`LOCK "${schema}".blobs`);
    let stored = 0;
    const puts = Array.from({ length: 100 }, (_, i) => service.blobs.put(`${i}`, bytes("x")).then(() => stored++));
    await untilBlocked(2);
    const [head] = await Promise.all([log.append(await log.head(), bytes("x"), lsn(2)), log.head()]);
    expect(head).toMatchObject({ nextBatch: 2 });
    expect(await ask(primary, "SELECT FROM pg_stat_activity WHERE application_name = 'counted'")).toHaveLength(4);
    // A read does not wait for the whole queue of blobs.
    const storedBeforeRead = log.read(1, 100).then(() => stored);
    await release();
    expect(await storedBeforeRead).toBeLessThan(100);
    await Promise.all(puts);
  });

  test("heads and appends tell the server's time, which is forgotten after some seconds", async () => {
    const time = manualClock();
    const service = open(newSchema(), { clock: time });
    const serverMs = async (): Promise<number> =>
      Number((await ask(primary, "SELECT extract(epoch FROM now()) * 1000 AS ms"))[0]?.["ms"]);
    expect(service.clockOffsetMs).toBeUndefined();
    const [log] = (await openLogs(service, 1)) as [ExternalLog];
    const head = await log.head();
    for (const statement of [() => log.head(), () => log.append(head, bytes("x"), lsn(2))]) {
      time.advance(6_000);
      expect(service.clockOffsetMs).toBeUndefined();
      const before = await serverMs();
      await statement();
      const shown = time.monotonicMs() + (service.clockOffsetMs ?? NaN);
      expect(shown).toBeGreaterThan(before);
      expect(shown).toBeLessThan(await serverMs());
    }
  });

  test("a log that was removed is not called lost data", async () => {
    const service = open(newSchema());
    await service.createLog("a");
    const log = await service.openLog("a");
    await service.removeLog("a");
    await expect(log.head()).rejects.toThrow("has no log a: it was removed");
  });

  test("a head from a peer that the server does not have is noticed as lost data", async () => {
    const [log] = (await openLogs(open(newSchema()), 1)) as [ExternalLog];
    log.learn?.({ ...(await log.head()), nextBatch: 2, tail: lsn(2), token: "ab".repeat(16) });
    await expect(log.head()).rejects.toThrow(/has lost data: this node knows batch 1 /);
  });
});
