/** One memory budget for all clients: the server disconnects the largest ones, and the others notice nothing. */
import { ClientMemory, defaultClientMemoryBytes, type MemoryHolder } from "@quipu/platform/connections/client-memory";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { openTestServer, type TestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { describe, expect, test } from "vitest";

const mebibyte = 1024 * 1024;

class Holder implements MemoryHolder {
  heldBytes: number;
  isEvicted = false;
  userName: string | undefined;

  constructor(heldBytes: number) {
    this.heldBytes = heldBytes;
  }
  evict(): void {
    this.isEvicted = true;
  }
}

describe("the budget", () => {
  test("disconnects the largest clients until an eighth is free", async () => {
    const memory = new ClientMemory(1_000);
    const holders = [100, 400, 300, 150].map((bytes) => new Holder(bytes));
    for (const holder of holders) memory.add(holder);
    (holders[0] as Holder).heldBytes = 200;
    memory.grew(100);
    await Promise.resolve();
    expect(holders.map(({ isEvicted }) => isEvicted)).toEqual([false, true, false, false]);
    expect([memory.evictions, memory.usedBytes]).toEqual([1, 650]);
  });

  test("disconnects the largest client of the user who holds the most", async () => {
    const memory = new ClientMemory(1_000);
    const holders = [300, 150, 200, 160, 100, 100].map((bytes) => new Holder(bytes));
    for (const [at, holder] of holders.entries()) memory.add(Object.assign(holder, { userName: at === 0 ? "b" : "a" }));
    await Promise.resolve();
    expect(holders.filter(({ isEvicted }) => isEvicted)).toEqual([holders[2]]);
  });

  test("memory that was released does not count", async () => {
    const memory = new ClientMemory(1_000);
    const holder = new Holder(10);
    memory.add(holder);
    for (let turn = 0; turn < 1_000; turn++) memory.grew(500);
    await Promise.resolve();
    expect(holder.isEvicted).toBe(false);
  });

  test("shares of several large clients fit into the budget together", () => {
    const memory = new ClientMemory(1_000_000);
    const holders = Array.from({ length: 50 }, () => new Holder(0));
    for (const holder of holders) memory.add(holder);
    for (const holder of holders) {
      holder.heldBytes = memory.shareOfFree(1_000_000);
      memory.grew(holder.heldBytes);
    }
    expect(memory.usedBytes).toBeLessThanOrEqual(1_000_000);
    expect(memory.evictions).toBe(0);
  });

  test("is by default a share of the available memory", () => {
    expect(defaultClientMemoryBytes()).toBeGreaterThan(8 * mebibyte);
    expect(defaultClientMemoryBytes()).toBeLessThan(64 * 1024 * mebibyte);
  });
});

/** Ten connections that hold memory in the same way, each a little more than the previous one. */
async function tenOf(
  { client }: TestServer,
  hold: (caller: RawClient, at: number) => Promise<void>,
): Promise<RawClient[]> {
  const callers: RawClient[] = [];
  for (let at = 0; at < 10; at++) {
    const caller = await client();
    callers.push(caller);
    await hold(caller, at);
  }
  return callers;
}

test("a buffer that doubles counts at once", async () => {
  const memory = new ClientMemory(3 * mebibyte);
  const world = await openTestServer({ clients: { memory } });
  const { statistics } = world.server;
  const caller = await world.client();
  const word = `$32000\r\n${"x".repeat(32_000)}\r\n`;
  for (let text = "*999\r\n$4\r\nMSET\r\n"; memory.evictions === 0; text = word) {
    // As traffic of other clients would: the server counts exactly, and forgets what it had estimated.
    memory.grew(memory.bytesMax);
    const expected = statistics.inputBytes + text.length;
    caller.send(text);
    await until(() => statistics.inputBytes === expected || memory.evictions > 0);
    expect(memory.usedBytes).toBeLessThan(3.1 * mebibyte);
  }
});

describe("ten connections, each within its own limits", () => {
  const value = "x".repeat(1_000_000);

  test.each<[string, (caller: RawClient, at: number) => Promise<void>]>([
    [
      "unfinished commands",
      async (caller, at) => caller.send(`*70\r\n$4\r\nMSET\r\n${`$1000000\r\n${value}\r\n`.repeat(3 + (at % 2))}`),
    ],
    [
      "open MULTIs of empty words",
      async (caller) => {
        caller.lines("MULTI", `DEL ${`"" `.repeat(15_000)}`);
        await caller.take("+OK\r\n+QUEUED\r\n");
      },
    ],
    [
      "WATCH lists",
      async (caller, at) => {
        for (let each = 0; each < 60; each++) await caller.ask(`WATCH ${`${at}:${each}:`.padEnd(60_000, "k")}`);
      },
    ],
  ])("%s: the server ends some, and a client that counts goes on", async (_, hold) => {
    const memory = new ClientMemory(16 * mebibyte);
    const world = await openTestServer({ clients: { memory } });
    const good = await world.client();
    expect(await good.ask("INCR a")).toBe(":1\r\n");
    const callers = await tenOf(world, hold);
    await until(() => memory.evictions > 0);
    await until(() => callers.some(({ isClosed }) => isClosed));
    const ended = callers.filter(({ isClosed }) => isClosed);
    expect(ended.some(({ received }) => received.includes("-OVERLOADED clients use too much memory"))).toBe(true);
    // The server asks all connections again after a 64th of the budget has arrived.
    expect(memory.usedBytes).toBeLessThan(17 * mebibyte);
    expect(await good.ask("INCR a")).toBe(":2\r\n");
  });
});

test("a client may write all its commands before it reads a reply", async () => {
  const { client, server } = await openTestServer();
  const caller = await client();
  await caller.ask(`SET some ${"x".repeat(1_000)}`);
  const before = server.statistics.commands;
  caller.socket.pause();
  // Far more replies than fit into the buffers of two sockets.
  const count = 8_000;
  caller.send("GET some\r\n".repeat(count));
  await until(() => server.statistics.commands === before + count);
  caller.socket.resume();
  caller.lines("PING");
  expect((await caller.takeThrough("+PONG\r\n")).length).toBeGreaterThan(count * 1_000);
});

test("if memory is short, the server stops reading from a client that reads no replies, and disconnects no one", async () => {
  const memory = new ClientMemory(4 * mebibyte);
  const { client, server } = await openTestServer({ clients: { memory } });
  const callers = [await client(), await client(), await client()];
  await callers[0]?.ask(`SET big ${"x".repeat(30_000)}`);
  for (const caller of callers) {
    caller.socket.pause();
    caller.lines(...Array.from({ length: 300 }, () => "GET big"), "PING");
  }
  await until(() => server.statistics.outputBytes > 3 * mebibyte);
  for (const caller of callers) {
    caller.socket.resume();
    expect((await caller.takeThrough("+PONG\r\n")).length).toBeGreaterThan(300 * 30_000);
  }
  expect(memory.evictions).toBe(0);
});
