/**
 * The datastore driver by itself, on a model service: batching, outcomes in outages, damage, limits,
 * fairness.
 */
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { expect, test } from "vitest";
import { batchBytesMax, checksumSeed, decodeBatch, drawBatchId, encodeBatch } from "../src/engines/external/batch.ts";
import type { ExternalEngineOptions, ExternalLog, ExternalService, LogDelivery, LogHead, Loglet } from "../src/mod.ts";
import { TestService } from "./external-harness.ts";

const record = (text: string): Uint8Array => new TextEncoder().encode(text);

interface Opened {
  readonly log: Loglet;
  readonly texts: string[];
  readonly damages: QuipuError[];
}

/** One more node on the log, with a reader from the start. */
async function open(
  cluster: TestService,
  parameters: string,
  options: Partial<ExternalEngineOptions> = {},
): Promise<Opened> {
  const damages: QuipuError[] = [];
  const log = await cluster.engine({ onDamage: (error) => damages.push(error), ...options }).open(parameters);
  const texts: string[] = [];
  log.read(lsn(1), (delivery: LogDelivery) => {
    if (delivery.type === "gap")
      texts.push(`gap to ${delivery.trimmedUpTo}${/, batch \d+/.exec(delivery.damage ?? "")?.[0] ?? ""}`);
    else for (const bytes of delivery.records) texts.push(new TextDecoder().decode(bytes));
  });
  return { log, texts, damages };
}

const untilTime = (cluster: TestService, ms: number): Promise<void> =>
  new Promise((resolve) => cluster.clock.setTimer(ms, resolve));
const outcome = (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => "ok",
    (error: QuipuError) => `${error.code} ${error.outcome}`,
  );
/** The model's state of the only log. */
function logOf({ cluster }: TestService): ReturnType<typeof cluster.log> {
  const [name = ""] = cluster.logs.keys();
  return cluster.log(name);
}

test("a batch comes back as it was, and no byte of it can be changed or lost, nor can it move to another log", () => {
  const seed = checksumSeed("a log");
  const records = [record(""), record("a"), new Uint8Array(300)];
  const batch = { id: drawBatchId(new SeededRandom(1)), number: 7, first: 2 ** 40, records };
  const bytes = encodeBatch(batch, seed);
  expect(bytes.length).toBeLessThanOrEqual(batchBytesMax(records));
  expect(decodeBatch(bytes, seed)).toEqual(batch);
  for (let i = 0; i < bytes.length; i++) {
    const changed = bytes.slice();
    changed[i] = (changed[i] ?? 0) ^ 1;
    expect(() => decodeBatch(changed, seed)).toThrow();
    expect(() => decodeBatch(bytes.slice(0, i), seed)).toThrow();
  }
  expect(() => decodeBatch(bytes, checksumSeed("another"))).toThrow("wrong checksum");
});

test("appends that wait for the one in progress go together, within the limits of a batch", async () => {
  const cluster = new TestService({ faults: { delayMsMax: 5 }, valueBytesMax: 500 });
  const { log, texts } = await open(cluster, await cluster.engine().prepare(), { settings: { batchRecordsMax: 10 } });
  await Promise.all(Array.from({ length: 100 }, (_, i) => log.append([record(`${i}`)])));
  expect(texts).toEqual(Array.from({ length: 100 }, (_, i) => `${i}`));
  expect(logOf(cluster).head().nextBatch - 1).toBe(10);
  await Promise.all(Array.from({ length: 10 }, () => log.append([new Uint8Array(200)])));
  expect(logOf(cluster).head().nextBatch - 1).toBe(15);
});

test("more than one value holds is refused, and so is more than may wait", async () => {
  const cluster = new TestService({ valueBytesMax: 1000 });
  const { log } = await open(cluster, await cluster.engine().prepare(), { settings: { appendsMax: 3 } });
  expect(await outcome(log.append([new Uint8Array(1000)]))).toBe("VALUE_TOO_LARGE definite");
  const appends = Array.from({ length: 5 }, (_, i) => log.append([record(`${i}`)]));
  expect(await Promise.all(appends.map(outcome))).toEqual([
    ...Array.from({ length: 3 }, () => "ok"),
    ...Array.from({ length: 2 }, () => "OVERLOADED definite"),
  ]);
  expect(await outcome(log.append([new Uint8Array(900)]))).toBe("ok");
});

test("a full service refuses; once there is room appends succeed again", async () => {
  const cluster = new TestService({ bytesMax: 600 });
  const { log } = await open(cluster, await cluster.engine().prepare());
  await log.append([new Uint8Array(400)]);
  expect(await outcome(log.append([new Uint8Array(400)]))).toBe("LOG_FULL definite");
  await log.trim(lsn(1));
  expect(await log.append([new Uint8Array(400)])).toEqual({ first: 2, last: 2 });
});

test("in an outage, what may have left is unknown after the deadline, what never left is refused; then all is well again", async () => {
  const cluster = new TestService({ faults: { delayMsMax: 1 } });
  const { log, texts } = await open(cluster, await cluster.engine().prepare());
  await log.append([record("before")]);
  // Requests are executed, but their answers are lost.
  cluster.cluster.faults = { ...cluster.cluster.faults, answersLost: 1000 };
  const first = outcome(log.append([record("left")]));
  await untilTime(cluster, 50);
  cluster.cluster.isDown = true;
  const second = outcome(log.append([record("never left")]));
  const order: string[] = [];
  void first.then(() => order.push("first"));
  void second.then(() => order.push("second"));
  expect(await Promise.all([first, second])).toEqual(["LOG_APPEND_UNKNOWN unknown", "NOQUORUM definite"]);
  expect(order).toEqual(["first", "second"]);
  expect(await outcome(log.tail())).toBe("NOQUORUM definite");
  cluster.cluster.isDown = false;
  cluster.cluster.faults = { ...cluster.cluster.faults, answersLost: 0 };
  expect(await log.append([record("after")])).toEqual({ first: 3, last: 3 });
  expect(texts).toEqual(["before", "left", "after"]);
});

test("an append without an answer that was done is acknowledged once the service is back", async () => {
  const cluster = new TestService({ faults: { delayMsMax: 1 } });
  const { log, texts } = await open(cluster, await cluster.engine().prepare());
  cluster.cluster.faults = { ...cluster.cluster.faults, answersLost: 1000 };
  const append = log.append([record("a")]);
  await untilTime(cluster, 20);
  cluster.cluster.isDown = true;
  await untilTime(cluster, 3000);
  cluster.cluster.faults = { ...cluster.cluster.faults, answersLost: 0 };
  cluster.cluster.isDown = false;
  expect(await append).toEqual({ first: 1, last: 1 });
  expect(texts).toEqual(["a"]);
  expect(logOf(cluster).head().nextBatch).toBe(2);
});

for (const what of ["removed", "changed", "of another number"] as const) {
  test(`a follower that meets a batch that is ${what} names it in a gap, and goes on above it`, async () => {
    const cluster = new TestService();
    const parameters = await cluster.engine().prepare();
    const service = tampering(cluster.cluster.connect(), {
      read: (from, batches) =>
        batches.flatMap((bytes, i) => {
          if (from + i !== 2) return from + i < 2 || from > 2 || what !== "removed" ? [bytes] : [];
          return what === "removed"
            ? []
            : [what === "changed" ? bytes.with(20, 1) : (batches[i + 1] ?? bytes.slice(1))];
        }),
    });
    const reader = await open(cluster, parameters, { service });
    const writer = await open(cluster, parameters);
    for (const text of ["a", "b", "c"]) await writer.log.append([record(text)]);
    await untilTime(cluster, 1000);
    expect(await reader.log.append([record("d")])).toEqual({ first: 4, last: 4 });
    expect(reader.texts).toEqual(["a", "gap to 2, batch 2", "c", "d"]);
    expect(reader.damages).toEqual([]);
  });
}

test.each(["removed", "changed"])("old batches that are %s cost a new reader only their own records", async (what) => {
  const positions = [1, 2, 3, 4, 5];
  for (let mask = 1; mask < 2 ** positions.length; mask++) {
    const isDamaged = (position: number): boolean => ((mask << 1) & (1 << position)) !== 0;
    const cluster = new TestService();
    const parameters = await cluster.engine().prepare();
    const { log: writer } = await open(cluster, parameters);
    for (const position of positions) await writer.append([record(`${position}`)]);
    await writer.close();
    for (const number of positions.filter(isDamaged)) {
      const [bytes] = logOf(cluster).read(number, Infinity, 1);
      logOf(cluster).damage(number, what === "removed" ? undefined : bytes?.with(-1, 0));
    }
    for (const from of positions) {
      const log = await cluster.engine().open(parameters);
      const read: number[] = [];
      log.read(lsn(from), (delivery) => {
        if (delivery.type === "records") read.push(...delivery.records.map((_, at) => delivery.first + at));
      });
      await untilTime(cluster, 100);
      expect(read).toEqual(positions.filter((position) => position >= from && !isDamaged(position)));
      if (from === 5) await log.trim(lsn(3));
      await log.close();
    }
    if (!isDamaged(4)) expect(logOf(cluster).head().trimmedUpTo).toBe(3);
  }
});

test("an append without an answer is not repeated if its batch is damaged before the writer has read it", async () => {
  const cluster = new TestService({ faults: { delayMsMax: 1 } });
  const { log } = await open(cluster, await cluster.engine().prepare());
  cluster.cluster.faults = { ...cluster.cluster.faults, answersLost: 1000 };
  const appended = outcome(log.append([record("a")]));
  await untilTime(cluster, 20);
  logOf(cluster).damage(1, undefined);
  cluster.cluster.faults = { ...cluster.cluster.faults, answersLost: 0 };
  expect(await appended).toBe("LOG_APPEND_UNKNOWN unknown");
  expect(logOf(cluster).head().nextBatch).toBe(2);
});

test("an append is acknowledged if the writer has skipped its damaged batch before the answer", async () => {
  const cluster = new TestService();
  const service = cluster.cluster.connect();
  const openLog = service.openLog.bind(service);
  service.openLog = async (name) => {
    const log = await openLog(name);
    const append = log.append.bind(log);
    log.append = async (...call) => {
      const head = await append(...call);
      logOf(cluster).damage(1, undefined);
      await untilTime(cluster, 1_000);
      return head;
    };
    return log;
  };
  const { log, texts } = await open(cluster, await cluster.engine().prepare(), { service });
  const appended = outcome(log.append([record("a")]));
  expect(await Promise.race([appended, untilTime(cluster, 2_000)])).toBe("ok");
  expect(texts).toEqual(["gap to 1, batch 1"]);
});

test("a head that is gone is damage", async () => {
  const cluster = new TestService();
  const { log, damages } = await open(cluster, await cluster.engine().prepare());
  await log.append([record("a")]);
  logOf(cluster).removeHead();
  await untilTime(cluster, 1000);
  expect(damages.map((error) => error.message)).toEqual([expect.stringContaining("its head is gone")]);
  expect(await outcome(log.append([record("b")]))).toBe("LOG_CORRUPT definite");
});

test.each([
  ["went back, as after a restore", { nextBatch: 2, tail: lsn(2) }],
  ["has a tail that its batches do not reach", { tail: lsn(9) }],
])("a head that %s is damage", async (_, change) => {
  const cluster = new TestService();
  let isChanged = false;
  const service = tampering(cluster.cluster.connect(), { head: (head) => (isChanged ? { ...head, ...change } : head) });
  const { log, damages } = await open(cluster, await cluster.engine().prepare(), { service });
  await log.append([record("a")]);
  await log.append([record("b")]);
  await log.tail();
  isChanged = true;
  await untilTime(cluster, 1000);
  expect(damages.map((error) => error.code)).toEqual(["LOG_CORRUPT"]);
});

test("a reader of old positions finds them with few reads, whatever is remembered", async () => {
  const cluster = new TestService();
  const parameters = await cluster.engine().prepare();
  const { log: writer } = await open(cluster, parameters);
  for (let i = 1; i <= 200; i++) await writer.append(Array.from({ length: 1 + (i % 3) }, () => record(`${i}`)));
  const { tail } = await writer.tail();
  const counted = counting(cluster.cluster.connect());
  const fresh = await cluster.engine({ service: counted.service }).open(parameters);
  for (const from of [1, 57, 200, tail - 1]) {
    const before = counted.reads;
    const got = await new Promise<LogDelivery>((resolve) => {
      const subscription = fresh.read(lsn(from), (delivery) => {
        subscription.close();
        resolve(delivery);
      });
    });
    expect(got).toMatchObject({ type: "records", first: from });
    expect(counted.reads - before).toBeLessThan(14);
  }
});

test("only whole batches are trimmed", async () => {
  const cluster = new TestService();
  const { log } = await open(cluster, await cluster.engine().prepare());
  await log.append([record("a"), record("b")]);
  await log.append([record("c"), record("d")]);
  await log.trim(lsn(1));
  expect(logOf(cluster).head()).toMatchObject({ firstBatch: 1, trimmedUpTo: 0 });
  await log.trim(lsn(3));
  expect(logOf(cluster).head()).toMatchObject({ firstBatch: 2, trimmedUpTo: 2 });
  await log.trim(lsn(4));
  expect(logOf(cluster).head()).toMatchObject({ firstBatch: 3, trimmedUpTo: 4 });
});

test("a trim that finds the service down fails, so that its caller repeats it", async () => {
  const cluster = new TestService();
  const { log } = await open(cluster, await cluster.engine().prepare());
  await log.append([record("a")]);
  cluster.cluster.isDown = true;
  await expect(log.trim(lsn(1))).rejects.toMatchObject({ code: "NOQUORUM" });
  cluster.cluster.isDown = false;
  await log.trim(lsn(1));
  expect(logOf(cluster).head()).toMatchObject({ firstBatch: 2, trimmedUpTo: 1 });
});

test("a node repeats the last trim once, because its author may have died before it deleted the batches", async () => {
  const cluster = new TestService();
  const parameters = await cluster.engine().prepare();
  const author = await open(cluster, parameters);
  await author.log.append([record("a")]);
  await author.log.trim(lsn(1));
  const counted = counting(cluster.cluster.connect());
  const { log } = await open(cluster, parameters, { service: counted.service });
  await log.trim(lsn(1));
  await log.trim(lsn(1));
  expect(counted.trims).toEqual([[2, 1]]);
});

test("callers of tail that wait share one look at the head; those who call later need another", async () => {
  const cluster = new TestService({ faults: { delayMsMax: 3 } });
  const counted = counting(cluster.cluster.connect());
  const { log } = await open(cluster, await cluster.engine().prepare(), {
    service: counted.service,
    settings: { pollMs: 1_000_000 },
  });
  await untilTime(cluster, 100);
  const before = counted.heads;
  await Promise.all(Array.from({ length: 50 }, () => log.tail()));
  expect(counted.heads - before).toBeLessThanOrEqual(2);
  await log.tail();
  expect(counted.heads - before).toBeLessThanOrEqual(3);
  expect(counted.heads - before).toBeGreaterThanOrEqual(2);
});

test("nodes that append at the same time get on all of them, without asking for ever", async () => {
  const cluster = new TestService({ faults: { delayMsMax: 4 } });
  const parameters = await cluster.engine().prepare();
  const counts = [0, 0, 0];
  const services = counts.map(() => counting(cluster.cluster.connect()));
  const nodes = await Promise.all(services.map(({ service }) => open(cluster, parameters, { service })));
  const untilMs = cluster.clock.monotonicMs() + 4000;
  await Promise.all(
    nodes.map(async ({ log }, node) => {
      while (cluster.clock.monotonicMs() < untilMs) {
        await log.append([record(`${node}`)]);
        counts[node] = (counts[node] ?? 0) + 1;
      }
    }),
  );
  const all = counts.reduce((sum, count) => sum + count, 0);
  for (const count of counts) expect(count).toBeGreaterThan(all / 6);
  for (const { appends } of services) expect(appends).toBeLessThan(all * 2);
});

test("a node that appends alone neither reads its own batches nor waits for turns", async () => {
  // Hints overtake answers.
  const cluster = new TestService({ faults: { delayMsMax: 10 } });
  const counted = counting(cluster.cluster.connect());
  const { log } = await open(cluster, await cluster.engine().prepare(), { service: counted.service });
  const [sinceMs, reads] = [cluster.clock.monotonicMs(), counted.reads];
  for (let i = 0; i < 100; i++) await log.append([record(`${i}`)]);
  expect(counted.appends).toBe(100);
  // A round trip takes 10 ms on average.
  expect(cluster.clock.monotonicMs() - sinceMs).toBeLessThan(1300);
  expect(counted.reads - reads).toBeLessThan(10);
});

test("a node that does nothing asks a few times in a second; one whose log is sealed and read, not at all", async () => {
  const cluster = new TestService();
  const counted = counting(cluster.cluster.connect());
  const { log } = await open(cluster, await cluster.engine().prepare(), { service: counted.service });
  const before = counted.heads;
  await untilTime(cluster, 10_000);
  expect(counted.heads - before).toBeLessThanOrEqual(51);
  await log.seal();
  await untilTime(cluster, 1000);
  const sealed = counted.heads + counted.reads;
  await untilTime(cluster, 10_000);
  expect(await log.tail()).toEqual({ tail: 1, sealed: true });
  expect(counted.heads + counted.reads).toBe(sealed);
});

/** Wraps the service, and tampers with its answers. */
function tampering(
  service: ExternalService,
  change: {
    readonly head?: (head: LogHead) => LogHead;
    readonly read?: (from: number, batches: readonly Uint8Array[]) => readonly Uint8Array[];
  },
): ExternalService {
  return Object.assign(Object.create(service) as ExternalService, {
    openLog: async (name: string) => {
      const log = await service.openLog(name);
      return Object.assign(Object.create(log) as ExternalLog, {
        head: async () => (change.head ?? ((head) => head))(await log.head()),
        read: async (from: number, bytesMax: number) =>
          (change.read ?? ((_, batches) => batches))(from, await log.read(from, bytesMax)),
        append: (...call: Parameters<typeof log.append>) => log.append(...call),
        seal: () => log.seal(),
        trim: (...call: Parameters<typeof log.trim>) => log.trim(...call),
        watch: log.watch?.bind(log),
      });
    },
  });
}

interface Counted {
  heads: number;
  reads: number;
  appends: number;
  readonly trims: Parameters<ExternalLog["trim"]>[];
  readonly service: ExternalService;
}

/** The service, with its calls counted. */
function counting(service: ExternalService): Counted {
  const counted: Counted = {
    ...{ heads: 0, reads: 0, appends: 0, trims: [] },
    service: Object.assign(Object.create(service) as ExternalService, {
      openLog: async (name: string) => {
        const log = await service.openLog(name);
        return {
          head: () => (counted.heads++, log.head()),
          append: (...call: Parameters<typeof log.append>) => (counted.appends++, log.append(...call)),
          read: (...call: Parameters<typeof log.read>) => (counted.reads++, log.read(...call)),
          seal: () => log.seal(),
          trim: (...call: Parameters<typeof log.trim>) => (counted.trims.push(call), log.trim(...call)),
          watch: log.watch?.bind(log),
        };
      },
    }),
  };
  return counted;
}

test("a long outage of the service is reported with its cause; a short one is not", async () => {
  const cluster = new TestService({ faults: { timeoutMs: 100 } });
  const { log } = await open(cluster, await cluster.engine().prepare(), { settings: { awayMs: 3_000 } });
  cluster.cluster.isDown = true;
  await untilTime(cluster, 2_000);
  expect(log.problem).toBeUndefined();
  await untilTime(cluster, 4_000);
  expect(log.problem).toMatch(/^model: (refused|no answer)$/u);
  cluster.cluster.isDown = false;
  await log.append([record("a")]);
  expect(log.problem).toBeUndefined();
});

test("a reader that is behind outlasts a service that refuses its login for a while", async () => {
  const cluster = new TestService();
  const parameters = await cluster.engine().prepare();
  await (await open(cluster, parameters)).log.append([record("a")]);
  const service = cluster.cluster.connect();
  const openLog = service.openLog.bind(service);
  let refusals = 3;
  service.openLog = async (name) => {
    const log = await openLog(name);
    const read = log.read.bind(log);
    log.read = (...range) =>
      refusals-- > 0 ? Promise.reject(new QuipuError("INVALID_CONFIGURATION", "permission denied")) : read(...range);
    return log;
  };
  const late = await open(cluster, parameters, { service });
  await untilTime(cluster, 2_000);
  expect(late).toMatchObject({ texts: ["a"], damages: [] });
});
