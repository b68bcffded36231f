/** Many subscriptions, bursts and costly patterns take bounded memory, and leave turns to other clients. */
import { Duplex } from "node:stream";
import { ClientMemory } from "@quipu/platform/connections/client-memory";
import { afterTest, openTestServer, type TestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { expect, test, vi } from "vitest";
import { Connection } from "../src/resp/connection.ts";
import { User } from "../src/users/rights.ts";

/** A client without a TCP connection, whose server has to wait until it has read each write. */
class Listener extends Duplex {
  /** The end of what it has read, and the size of all. */
  tail = "";
  bytes = 0;
  isReading = true;

  static async open({ server }: TestServer, command: string, confirmation = ":1\r\n", user?: User): Promise<Listener> {
    const listener = new Listener();
    server.accept(listener, user);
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
const userOf = (name: string): User => new User(name, { read: [], write: [`${name}:`], isAdmin: false }, "hash");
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
  counts.clear();
  while (!counts.has(0)) counts.add(await new Promise(setImmediate).then(() => subscriptionsOf(server)));
  // So has the end of the subscriptions.
  expect(counts.size).toBeGreaterThan(20);
  expect(server.events.readers).toBe(0);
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

test("a message waits only for the reads that are pending in its turn", async () => {
  const server = await openTestServer();
  const listener = await Listener.open(server, "HELLO 3\r\nSUBSCRIBE a");
  const [afterReads, write] = [vi.spyOn(Connection.prototype, "afterReads"), vi.spyOn(listener, "_write")];
  let isBusy = true;
  afterTest(() => (isBusy = false));
  afterTest(() => afterReads.mockRestore());
  const useUpTurn = (): void => {
    server.events.turns.spend(Infinity);
    if (isBusy) server.events.turns.resume(useUpTurn, "other");
  };
  useUpTurn();
  server.setTailKnown(false);
  server.tails.hold();
  listener.push("GET k\r\n");
  await until(() => server.tails.waiting > 0);
  await (await server.client()).ask("PUBLISH a news");
  await until(() => afterReads.mock.calls.length > 0);
  listener.push("GET k\r\n");
  await new Promise(setImmediate);
  // Only the first read gets its reply.
  server.tails.release();
  server.tails.hold();
  await until(() => listener.tail.endsWith("news\r\n"));
  expect(write.mock.calls.map(([bytes]) => bytes).join("")).toMatch(/^_\r\n>3\r\n/);
});

test("PUBLISH counts a pattern, whatever patterns users have who may not read the channel", async () => {
  const server = await openTestServer();
  const costly = many(40, (number) => `*${"[^z]".repeat(8)}z${number}`);
  await Listener.open(server, `PSUBSCRIBE ${costly.join(" ")}`, ":40\r\n", userOf("a"));
  await Listener.open(server, "PSUBSCRIBE *:done", ":1\r\n", userOf("b"));
  expect(await (await server.client()).ask("PUBLISH b:orders:12345678:done news")).toBe(":1\r\n");
});

test("PUBLISH counts a pattern, whatever patterns other readers of the channel have", async () => {
  const server = await openTestServer();
  const costly = many(40, (number) => `b:*${"[^z]".repeat(8)}z${number}`);
  const reader = new User("a", { read: ["b:"], write: [], isAdmin: false }, "hash");
  await Listener.open(server, `PSUBSCRIBE ${costly.join(" ")}`, ":40\r\n", reader);
  await Listener.open(server, "PSUBSCRIBE b:*:done", ":1\r\n", userOf("b"));
  expect(await (await server.client()).ask("PUBLISH b:orders:12345678:done news")).toBe(":1\r\n");
});

test("subscribers that do not read get no larger subscriber of another user evicted", async () => {
  const memory = new ClientMemory(6_000_000);
  const server = await openTestServer({ clients: { memory } });
  const names = many(1_500, (number) => `b:${number}`);
  const large = await Listener.open(server, `SUBSCRIBE ${names.join(" ")}`, ":1500\r\n", userOf("b"));
  const publisher = await server.client();
  for (let number = 0; number < 8; number++) {
    (await Listener.open(server, `SUBSCRIBE a:${number}`, ":1\r\n", userOf("a"))).isReading = false;
    await publisher.ask(`${burst} a:${number}`);
  }
  await until(() => memory.evictions > 0);
  expect([large.destroyed, server.events.channels.countOf("b")]).toEqual([false, 1_500]);
});

test("the subscriptions of many connections share one budget for each turn, in which patterns cost more", async () => {
  const server = await openTestServer();
  const listeners = await Promise.all(many(20, () => Listener.open(server, "SUBSCRIBE a")));
  const command = `PSUBSCRIBE ${many(300, (number) => `${number}:*`).join(" ")}\r\n`;
  const add = vi.spyOn(server.events.channels, "add");
  for (const listener of listeners) listener.push(command);
  let most = 0;
  for (let before = 0; before < 6_000; before = add.mock.calls.length) {
    await new Promise(setImmediate);
    most = Math.max(most, add.mock.calls.length - before);
  }
  expect(most).toBeLessThan(2_000);
});

test.each(["b:*:room#", "b:*:room#:*", "b:[a-z]*:room#:?*"])(
  "messages that lack the text of the patterns %s are no part of their backlog",
  async (form) => {
    const server = await openTestServer({ limits: { outputBytesMax: 300_000 } });
    const patterns = many(100, (number) => form.replace("#", `${number}`));
    const listener = await Listener.open(server, `PSUBSCRIBE ${patterns.join(" ")}`, ":100\r\n");
    const publisher = await server.client();
    await publisher.ask(`${burst} b:other:room:channel`);
    await publisher.ask("PUBLISH b:chat:room7:room7 news");
    await until(() => listener.destroyed || listener.bytes > 0);
    expect([listener.destroyed, listener.tail]).toEqual([false, expect.stringContaining(`${patterns[7]}\r\n`)]);
  },
);

test("a message with the text that many patterns share is not matched against each of them", async () => {
  const server = await openTestServer();
  const patterns = many(1_000, (number) => `b:*:room${number}:*:the-latest-messages-of-the-day`);
  const listener = await Listener.open(server, `PSUBSCRIBE ${patterns.join(" ")}`, ":1000\r\n");
  const spend = vi.spyOn(server.events.turns, "spend");
  await (await server.client()).ask("PUBLISH b:chat:room7:x:the-latest-messages-of-the-day news");
  await until(() => listener.tail.endsWith("news\r\n"));
  expect(spend.mock.calls.reduce((sum, [steps]) => sum + steps, 0)).toBeLessThan(1_000);
});

test.each([
  ["UNSUBSCRIBE", ":0\r\n"],
  ["RESET", "+RESET\r\n"],
])("%s of many channels leaves turns to others, and is answered when none is counted", async (command, reply) => {
  const server = await openTestServer();
  const commands = many(4, (part) => `SUBSCRIBE ${many(5_000, (number) => part * 5_000 + number).join(" ")}`);
  const listener = await Listener.open(server, commands.join("\r\n"), ":20000\r\n");
  listener.push(`${command}\r\n`);
  const counts = new Set<number>();
  while (!listener.tail.endsWith(reply))
    counts.add(await new Promise(setImmediate).then(() => subscriptionsOf(server)));
  expect(subscriptionsOf(server)).toBe(0);
  expect(counts.size).toBeGreaterThan(4);
});

test.each(["*c", "a?c", "ab[xc", "ab[c]", "a*\\c", "abc", "abc*", "*b*", "*a*b*c", "a[\\]b]c", "[A-]a]bc", "a[^]c"])(
  "the pattern %s gets the messages of abc",
  async (pattern) => {
    const server = await openTestServer();
    const listener = await Listener.open(server, `PSUBSCRIBE ${pattern}`);
    expect(await (await server.client()).ask("PUBLISH abc news")).toBe(":1\r\n");
    await until(() => listener.tail.endsWith("news\r\n"));
  },
);

test("a burst does not delay the subscriber of another channel", async () => {
  const server = await openTestServer();
  const listeners = await Promise.all(many(100, () => Listener.open(server, "SUBSCRIBE a")));
  const bystander = await Listener.open(server, "SUBSCRIBE b");
  const script = "for i = 1, 1000 do redis.call('publish', 'a', 'm') end redis.call('publish', 'b', 'm')";
  const done = (await server.client()).ask(`EVAL "${script}" 1 a`);
  while (bystander.bytes === 0) await new Promise(setImmediate);
  expect(listeners.filter(({ bytes }) => bytes > 0).length).toBeLessThan(40);
  await done;
});

test("a notification does not wait for the whole backlog of messages", async () => {
  const server = await openTestServer();
  const listener = await Listener.open(server, "SUBSCRIBE a __keyspace@0__:k", ":2\r\n");
  const [publisher, write] = [await server.client(), vi.spyOn(listener, "_write")];
  listener.cork();
  await publisher.ask(`EVAL "for i = 1, 1000 do redis.call('publish', 'a', string.rep('x', 500)) end" 1 a`);
  await publisher.ask("SET k 1");
  listener.uncork();
  const text = (): string => write.mock.calls.map(([bytes]) => bytes).join("");
  await until(() => text().includes("__keyspace"));
  expect(text().indexOf("__keyspace")).toBeLessThan(250_000);
});
