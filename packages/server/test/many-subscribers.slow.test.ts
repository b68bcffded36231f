/** Many subscriptions, bursts and costly patterns take bounded memory, and leave turns to other clients. */
import { Duplex } from "node:stream";
import { ClientMemory } from "@quipu/platform/connections/client-memory";
import { openTestServer, type TestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { expect, test, vi } from "vitest";

/** A client without a TCP connection, whose server has to wait until it has read each write. */
class Listener extends Duplex {
  /** The end of what it has read, and the size of all. */
  tail = "";
  bytes = 0;
  isReading = true;

  static async open({ server }: TestServer, command: string, confirmation = ":1\r\n"): Promise<Listener> {
    const listener = new Listener();
    server.accept(listener);
    listener.push(`${command}\r\n`);
    await until(() => listener.tail.endsWith(confirmation));
    listener.bytes = 0;
    return listener;
  }

  destroySoon(): void {
    this.destroy();
  }

  override _read(): void {
    // The test pushes the commands.
  }

  override _write(bytes: Buffer, _: string, done: () => void): void {
    if (!this.isReading) return;
    this.tail = bytes.subarray(-100).toString("latin1");
    this.bytes += bytes.length;
    setImmediate(done);
  }
}

const many = <Item>(count: number, itemOf: (index: number) => Item): Item[] =>
  Array.from({ length: count }, (_, index) => itemOf(index));
const subscriptionsOf = ({ events }: TestServer): number => events.channels.count;
const burst = `EVAL "local m = string.rep('x', 65000) for i = 1, 10 do redis.call('publish', KEYS[1], m) end" 1`;

test("a burst closes no subscriber that reads, and those that do not read share its memory", async () => {
  const memory = new ClientMemory(200_000_000);
  const server = await openTestServer({ clients: { memory } });
  const listeners = await Promise.all(many(990, () => Listener.open(server, "SUBSCRIBE a")));
  const reading = listeners.filter((listener, index) => (listener.isReading = index % 10 !== 0));
  const before = memory.usedBytes;
  await (await server.client()).ask(`${burst} a`);
  await until(() => reading.every(({ bytes, destroyed }) => destroyed || bytes > 650_000));
  expect(listeners.filter(({ destroyed }) => destroyed)).toHaveLength(0);
  // A socket holds at most two messages, which count twice.
  expect(memory.usedBytes - before).toBeLessThan(99 * 4 * 66_000 + 700_000);
});

test("waiting messages count as memory of the subscriber that does not read them", async () => {
  const memory = new ClientMemory(3_000_000);
  const server = await openTestServer({ clients: { memory } });
  const [slow, reading] = [await Listener.open(server, "SUBSCRIBE a"), await Listener.open(server, "SUBSCRIBE a")];
  slow.isReading = false;
  const publisher = await server.client();
  for (let count = 1; count <= 5; count++) {
    await publisher.ask(`${burst} a`);
    await until(() => reading.bytes > count * 650_000);
  }
  expect([slow.destroyed, reading.destroyed, memory.evictions]).toEqual([true, false, 1]);
});

test("a node takes 100,000 subscriptions, and the work for a message does not depend on them", async () => {
  const server = await openTestServer();
  const [subscriber, publisher] = [await server.client(), await server.client()];
  const spend = vi.spyOn(server.events.turns, "spend");
  const stepsOfMessage = async (): Promise<number> => {
    spend.mockClear();
    expect(await publisher.ask("PUBLISH 7 news")).toBe(":1\r\n");
    await subscriber.takeThrough("news\r\n");
    return Math.round(spend.mock.calls.reduce((sum, [steps]) => sum + steps, 0) / 100);
  };
  subscriber.lines("SUBSCRIBE 7");
  await subscriber.takeThrough(":1\r\n");
  const alone = await stepsOfMessage();
  const names = many(100_000, (number) => `$${`${number}`.length}\r\n${number}\r\n`);
  subscriber.socket.write(`*100001\r\n$9\r\nSUBSCRIBE\r\n${names.join("")}`);
  const counts = new Set<number>();
  while (!counts.has(100_000)) counts.add(await new Promise(setImmediate).then(() => subscriptionsOf(server)));
  await subscriber.takeThrough(":100000\r\n");
  // The command has left turns to others.
  expect(counts.size).toBeGreaterThan(20);
  expect([await stepsOfMessage(), server.events.readers]).toEqual([alone, 1]);
  expect(await publisher.ask("PUBSUB CHANNELS *99999")).toBe("*1\r\n$5\r\n99999\r\n");
  expect(server.server.memory.usedBytes).toBeGreaterThan(100_000_000);
  subscriber.destroy();
  await until(() => server.events.readers === 0);
});

test("the patterns of all subscribers share one budget for each turn", async () => {
  const server = await openTestServer();
  const pattern = `__keyspace@0__:*${"a".repeat(150)}b`;
  const listeners = await Promise.all(many(12, () => Listener.open(server, `PSUBSCRIBE ${pattern}`)));
  const served = (): number => listeners.filter(({ bytes }) => bytes > 0).length;
  const done = (await server.client()).ask(`SET ${"a".repeat(5_000)}b 1`);
  // Each match takes the steps of a turn.
  const counts = new Set<number>();
  while (counts.add(served()).size <= 12 && served() < 12) await new Promise(setImmediate);
  expect([await done, counts.size]).toEqual(["+OK\r\n", 13]);
});

test("a subscriber whose pattern takes too many steps for a long key is disconnected", async () => {
  const server = await openTestServer();
  const costly = await Listener.open(server, `PSUBSCRIBE __keyspace@0__:*${"a".repeat(200)}b`);
  const usual = await Listener.open(server, "PSUBSCRIBE __keyspace@0__:*a*b");
  await (await server.client()).ask(`SET ${"a".repeat(60_000)}b 1`);
  await until(() => usual.bytes > 0);
  expect([costly.destroyed, usual.destroyed]).toEqual([true, false]);
});

test("a pipeline of subscriptions lets other connections in", async () => {
  const server = await openTestServer();
  const listener = await Listener.open(server, "SUBSCRIBE a");
  listener.push(many(100, (number) => `SUBSCRIBE ${number}\r\n`).join(""));
  const counts = new Set<number>();
  while (!counts.has(101)) counts.add(await new Promise(setImmediate).then(() => subscriptionsOf(server)));
  expect(counts.size).toBeGreaterThan(25);
});
