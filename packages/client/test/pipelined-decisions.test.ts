/** The admissions of one turn share a write, but each has its own answer, and only refused ones are repeated. */
import { SeededRandom } from "@quipu/core";
import { connect, type Pass, type QuipuError } from "quipudb-client";
import type { SocketEvents } from "quipudb-client/internal";
import { VirtualClock } from "quipudb-client/testing";
import { expect, test, vi } from "vitest";

const allowed = "*4\r\n+ALLOWED\r\n+pro\r\n:0\r\n_\r\n";

/** A client of a server that the test speaks for. `writes` has the customers of each write of decisions. */
async function setUp() {
  const clock = new VirtualClock();
  const server = { hello: "+OK\r\n", writes: [] as string[], socket: undefined as SocketEvents | undefined };
  const reply = (text: string): void => server.socket?.received(Buffer.from(text));
  const connectSocket = (_: unknown, events: SocketEvents) => {
    server.socket = events;
    clock.endOfTurn(() => events.opened());
    const write = (bytes: Uint8Array): void => {
      const text = Buffer.from(bytes).toString();
      if (text.includes("HELLO")) clock.endOfTurn(() => server.hello && reply(`${server.hello}+\r\n`));
      else if (text.includes("Q.SESSION")) clock.endOfTurn(() => reply("*2\r\n+session\r\n:1700000600000\r\n"));
      else server.writes.push([...text.matchAll(/\{(\w+)\}|CANCEL/g)].map(([all, name]) => name ?? all).join(" "));
    };
    return { write, destroy: () => clock.endOfTurn(() => events.closed(undefined)) };
  };
  const ports = { clock, random: new SeededRandom(1), connectSocket };
  const api = (await clock.until(connect("quipu://scripted:7379", { ports }))).plans();
  const results: Record<string, unknown> = {};
  const admit = (customer: string, ifUnavailable: "allow" | "refuse" = "refuse"): void =>
    void api.admit(customer, {}, { ifUnavailable }).then(
      ({ status }: Pass) => (results[customer] = status),
      ({ code, outcome }: QuipuError) => (results[customer] = `${code} ${outcome}`),
    );
  return { clock, server, reply, results, admit };
}

test("each is answered as its reply arrives, and a temporary refusal repeats only its own", async () => {
  const { clock, server, reply, results, admit } = await setUp();
  for (const customer of "abcde") admit(customer, "allow");
  await clock.pass(1);
  reply(`${allowed}-TRYAGAIN busy\r\n-NOPERM no\r\n`);
  await clock.pass(1);
  expect(results).toEqual({ a: 200, c: "NOT_PERMITTED definite" });
  reply(`-OVERLOADED full\r\n${allowed}`);
  await clock.pass(20);
  reply(allowed + allowed);
  await clock.pass(2_000);
  expect([server.writes, results]).toMatchObject([["a b c d e", "b d"], { b: 200, d: 200, e: 200 }]);
});

test("a connection that ends between two replies repeats the rest, and an error then cancels", async () => {
  const { clock, server, reply, results, admit } = await setUp();
  for (const customer of "abc") admit(customer);
  await clock.pass(1);
  reply(allowed);
  server.socket?.closed(undefined);
  await clock.pass(20);
  reply(`${allowed}-ERR no such plan\r\n`);
  await clock.pass(1);
  expect(results).toEqual({ a: 200, b: 200, c: "INVALID_ARGUMENT unknown" });
  expect(server.writes).toEqual(["a b c", "b c", "c CANCEL"]);
});

test("admissions that time out together are not sent again, although their cancellations make the client send", async () => {
  const { clock, server, reply, results, admit } = await setUp();
  const timers = vi.spyOn(clock, "setTimer");
  for (const customer of "ab") admit(customer);
  const timeOut = timers.mock.calls.find(([delayMs]) => delayMs === 1_000)?.[1];
  await clock.pass(1);
  server.hello = "";
  server.socket?.closed(undefined);
  await clock.pass(200);
  server.writes.length = 0;
  // As after a pause of the process, the new connection and the time-out come in one turn.
  reply("+OK\r\n+\r\n");
  // So many calls are sent before the turn ends, as soon as another one joins them.
  for (let count = 0; count < 32; count++) admit("other");
  timeOut?.();
  await clock.pass(1);
  expect(results).toEqual({ a: 503, b: 503 });
  expect(server.writes.join(" ").replaceAll("other ", "")).toBe("a CANCEL b CANCEL");
});

test("a token that is no longer accepted is an error, not an outage that allows everything", async () => {
  const { clock, server, results, admit } = await setUp();
  server.hello = "-WRONGPASS invalid username-password pair\r\n";
  server.socket?.closed(undefined);
  admit("a", "allow");
  await clock.pass(1_001);
  expect(results).toEqual({ a: "UNAUTHENTICATED definite" });
});
