/** Locks of the SDK on a real port: they are renewed, and a process knows when it has lost one. */
import { afterTest, openTestServer, type TestServer } from "@quipu/testkit/fixtures/resp-server";
import { openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { until } from "@quipu/testkit/fixtures/until";
import { type Client, connect, type Lock } from "quipudb-client";
import { describe, expect, test } from "vitest";

/** Short, so that the client renews it many times in a test. */
const forMs = 200;

async function client(port: number): Promise<Client> {
  const connected = await connect(`quipu://127.0.0.1:${port}`);
  afterTest(() => connected.close());
  return connected;
}

async function taken(by: Client, options: Parameters<Client["lock"]>[1] = {}): Promise<Lock> {
  const lock = await by.lock("job", options);
  if (lock === null) throw new Error("others have the lock");
  return lock;
}

describe.each([
  ["one shard", async () => (await openTestServer()).port],
  ["five shards", async () => (await openShardedServer()).port],
])("%s", (_, open) => {
  test("others wait for it in line, and give up when they want", async () => {
    const port = await open();
    const [first, second, third] = [await client(port), await client(port), await client(port)];
    const lock = await taken(first);
    expect([lock.token, lock.isHeld, await second.lock("job")]).toEqual([1n, true, null]);
    const giveUp = new AbortController();
    const impatient = second.lock("job", { waitMs: 60_000, signal: giveUp.signal });
    const patient = third.lock("job", { waitMs: 60_000 });
    giveUp.abort(new Error("no longer wanted"));
    await expect(impatient).rejects.toThrow("no longer wanted");
    expect(await lock.release()).toBe(true);
    const next = await patient;
    expect(next?.token).toBeGreaterThan(1n);
    expect(await next?.release()).toBe(true);
  });

  test("a fence refuses every kind of change after the lock is lost", async () => {
    const owner = await client(await open());
    const fence = await taken(owner, { forMs: 60_000 });
    const changes: readonly (() => Promise<unknown>)[] = [
      () => owner.counter("n").add(1n, { fence }),
      () => owner.counter("n").set(5n, { fence }),
      () => owner.counter("n").compareAndSet(5n, 6n, { fence, idempotencyKey: "once" }),
      () => owner.transaction((t) => [t.add("n"), t.add("m")], { fence }),
      () => owner.transaction((t) => [t.add("n"), t.add("m")], { fence, idempotencyKey: "both" }),
      () => owner.run(["INCRBY", "n", "1"], { fence }),
      () => owner.hold({ n: -1n }, { forMs: 60_000, fence }),
    ];
    for (const change of changes) await change();
    expect(await owner.counter("n").get()).toBe(9n);
    await fence.release();
    for (const change of changes.toSpliced(2, 1).toSpliced(3, 1)) {
      await expect(change(), String(change)).rejects.toMatchObject({ code: "FENCED", outcome: "definite" });
    }
    expect(await owner.counter("n").get()).toBe(9n);
  });
});

describe("the signal", () => {
  async function open(
    lockedForMs: number = forMs,
  ): Promise<{ readonly server: TestServer; readonly lock: Lock; readonly other: Client }> {
    const server = await openTestServer();
    const lock = await taken(await client(server.port), { forMs: lockedForMs });
    return { server, lock, other: await client(server.port) };
  }

  test("stays quiet while the lock is renewed", async () => {
    // Long enough for a machine that is busy.
    const { server, lock } = await open(3_000);
    const admin = await server.client();
    const endsAt = async (): Promise<number> => Number(/:(\d+)\r\n$/.exec(await admin.ask("Q.LOCKS"))?.[1]);
    const first = await endsAt();
    await until(async () => (await endsAt()) > first);
    expect([lock.signal.aborted, lock.isHeld]).toEqual([false, true]);
  });

  test("aborts when the server has given the lock to somebody else", async () => {
    const { lock, other } = await open();
    await other.run(["Q.UNLOCK", "job", "1"]);
    await until(() => lock.signal.aborted);
    expect(lock.signal.reason).toMatchObject({ code: "FENCED" });
    expect(await lock.release()).toBe(false);
  });

  test("aborts when no server can be reached, before the lock is free", async () => {
    const { server, lock } = await open();
    await server.server.close();
    const beganMs = performance.now();
    await until(() => lock.signal.aborted);
    expect(performance.now() - beganMs).toBeLessThan(forMs + 1_000);
    expect(lock.isHeld).toBe(false);
  });
});

test("a client that is closed holds no lock, and no timer keeps the process alive", async () => {
  const { port } = await openTestServer();
  const owner = await client(port);
  const lock = await taken(owner);
  await owner.close();
  expect([lock.isHeld, lock.signal.aborted]).toEqual([false, true]);
});

describe("a counter that lives as long as a process", () => {
  test("is renewed, belongs to one process at a time, and is deleted at the end", async () => {
    const { port } = await openTestServer();
    const [first, second] = [await client(port), await client(port)];
    const presence = await first.presence("online:anna", { forMs: 3_000, value: 7n });
    const expiresAtMs = async (): Promise<number> => (await second.counter("online:anna").info())?.expiresAtMs ?? 0;
    const beganMs = await expiresAtMs();
    await until(async () => (await expiresAtMs()) > beganMs);
    expect([await second.counter("online:anna").get(), await second.presence("online:anna")]).toEqual([7n, null]);
    await presence?.release();
    expect(await second.counter("online:anna").info()).toBeNull();
    expect(await second.presence("online:anna")).not.toBeNull();
  });

  test("is gone soon after the process died", async () => {
    const { port } = await openTestServer();
    const [first, second] = [await client(port), await client(port)];
    const presence = await first.presence("online:bob", { forMs });
    await first.close();
    expect(presence?.signal.aborted).toBe(true);
    await until(async () => (await second.counter("online:bob").info()) === null);
  });

  test("of a process that was paused for too long is left to the next one", async () => {
    const { port } = await openTestServer();
    const [first, second] = [await client(port), await client(port)];
    const presence = await first.presence("online:eve", { forMs: 60_000 });
    await second.run(["Q.UNLOCK", "online:eve", "1"]);
    await second.presence("online:eve", { value: 2n });
    await presence?.release();
    expect(await second.counter("online:eve").get()).toBe(2n);
  });
});

test("one process leads, and the next one continues when it stops or loses the lock", async () => {
  const { port } = await openTestServer();
  const clients = [await client(port), await client(port), await client(port)];
  const stop = new AbortController();
  const terms: bigint[] = [];
  const lead = (candidate: Client): Promise<bigint | undefined> =>
    candidate.lead(
      "leader",
      async (leadership) => {
        terms.push(leadership.token);
        // The first leader loses the lock, the second one has finished the job.
        if (terms.length > 1) return leadership.token;
        const isLost = new Promise((resolve) => leadership.signal.addEventListener("abort", resolve));
        await candidate.run(["Q.UNLOCK", "leader", leadership.token.toString()]);
        await isLost;
        throw new Error("the work failed, because the lock was lost");
      },
      { forMs, signal: stop.signal },
    );
  const results = clients.map(lead);
  const finished = await Promise.all(results);
  expect(terms).toHaveLength(4);
  expect(terms.toSorted((left, right) => Number(left - right))).toEqual(terms);
  expect(finished.every((token) => typeof token === "bigint")).toBe(true);
  stop.abort();
  expect(await lead(clients[0] as Client)).toBeUndefined();
});
