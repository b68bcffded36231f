/** Tests users whose long scripts wait in a node's queue. */
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { openTestServer, type TestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { expect, test } from "vitest";

/** Takes 600,000 steps, and little time. */
const long = `EVAL "local s = ('x'):rep(1e6) for i = 1, 19 do s:len() end return redis.call('INCR', KEYS[1])" 1 n`;

/** A connection for each of these users. */
async function lineUp(names: readonly string[]): Promise<{ server: TestServer; clients: readonly RawClient[] }> {
  const server = await openTestServer({}, { adminSecret: "secret" });
  const tokens = new Map<string, string | undefined>();
  for (const name of new Set(names))
    tokens.set(name, await server.users.put(name, { read: [], write: ["n"], isAdmin: false }));
  const clients: RawClient[] = [];
  for (const name of names) {
    clients.push(await server.client());
    await clients.at(-1)?.ask(`AUTH ${tokens.get(name)}`);
  }
  return { server, clients };
}

/** Each client sends the script, in this order, while the log accepts nothing. */
async function sendInOrder({ server, appends }: TestServer, clients: readonly RawClient[]): Promise<void> {
  appends.hold();
  for (const [index, client] of clients.entries()) {
    client.lines(long);
    await until(() => server.statistics.byCommand.row("eval").calls > index);
  }
}

test("users take turns, however many connections one of them has", async () => {
  const { server, clients } = await lineUp([..."aaaaab"]);
  await sendInOrder(server, clients);
  server.appends.release();
  const replies = await Promise.all(clients.map((client) => client.takeThrough("\r\n")));
  expect(replies.map((reply) => Number(reply.slice(1)))).toEqual([1, 2, 4, 5, 6, 3]);
});

test.each(["is removed", "loses its prefix"])("the script of a user that %s meanwhile does not run", async (change) => {
  const { server, clients } = await lineUp(["a", "b"]);
  const [a, b] = clients as [RawClient, RawClient];
  server.appends.hold();
  // This change is in the log before the first script, and so in effect before the second one has its turn.
  const changed =
    change === "is removed"
      ? server.users.remove("b")
      : server.users.put("b", { read: ["n"], write: [], isAdmin: false });
  await until(() => server.appends.waiting > 0);
  await sendInOrder(server, clients);
  server.appends.release();
  await changed;
  expect(await b.takeThrough("\r\n")).toMatch(/^-NOPERM/);
  expect([await a.takeThrough("\r\n"), await a.ask("INCR n")]).toEqual([":1\r\n", ":2\r\n"]);
});
