/** A running server with two users: the history names the user of each change, whichever protocol it came through. */
import path from "node:path";
import { once } from "node:events";
import { createConnection } from "node:net";
import { BackupFiles } from "@quipu/backup";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { locationOf } from "quipudb/backup/location";
import type { HistoryDocument } from "quipudb/history/history-document";
import { adminSecret, openSecured, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";

const root = temporaryDirectory();

/** Sends all lines at once, and returns all replies. */
async function pipeline({ respPort }: SecuredServer, ...lines: readonly string[]): Promise<string> {
  const socket = createConnection(respPort, "127.0.0.1");
  let replies = "";
  socket.on("data", (chunk: Buffer) => (replies += chunk.toString()));
  socket.write([...lines, "QUIT", ""].join("\r\n"));
  await once(socket, "close");
  return replies;
}

// With several shards, the keys `a` and `b` are on two of them.
test.each([1, 2])("each change has its user, with %i shards", { timeout: 120_000 }, async (shards) => {
  const archive = path.join(root, `archive-${shards}`);
  const server = await openSecured({ archive, shards });
  // The history of a server with several shards begins with its first backup.
  const backups = new BackupFiles(locationOf(archive));
  await until(async () => (await backups.ids()).length > 0, 60_000);
  const ann = await server.add("ann", { write: ["a", "b", "{a}"] });
  const bob = await server.add("bob", { write: [""] });
  const replies = await pipeline(
    server,
    ...[`AUTH ann ${ann}`, "SET a 10", "INCR a", `AUTH bob ${bob}`, "INCR a", "Q.ONCE order-1 INCR a"],
    // The last addition waits for the transaction, and is still on its way when AUTH comes.
    ...["MULTI", "INCRBY a 7", "INCR b", "EXEC", "DECR a", `AUTH ann ${ann}`, "Q.HOLD {a}cart 60000 ADD a -3"],
    ...[`HELLO 2 AUTH bob ${bob}`, "Q.SETTLE {a}cart", `EVAL "return redis.call('INCRBY', KEYS[1], 4)" 1 a`],
  );
  expect(replies).not.toMatch(/^-/m);
  expect((await server.ask(ann, "POST", "/v1/counters/a:add", { delta: "10" }))[0]).toBe(200);
  expect((await server.ask(bob, "POST", "/", ["DECR", "a"]))[0]).toBe(200);
  const client = await connect(`quipu://ann:${ann}@127.0.0.1:${server.respPort}`);
  afterTest(() => client.close());
  await client.counter("a").add(11n);
  expect((await server.ask(adminSecret, "DELETE", "/v1/counters/a"))[0]).toBeLessThan(300);

  const expected = [
    ...["10 ann", "11 ann", "12 bob", "13 bob", "20 bob", "19 bob", "19 ann", "16 bob", "20 bob"],
    ...["30 ann", "29 bob", "40 ann", "null admin"],
  ];
  const told = async (key: string): Promise<string[]> => {
    const [, document] = await server.ask(ann, "GET", `/v1/counters/${key}/history`);
    return (document as HistoryDocument).changes.map(({ value, user }) => `${value} ${user}`);
  };
  expect(await told("a")).toEqual(expected);
  expect(await told("b")).toEqual(["1 bob"]);
  // The SDK asks with Q.HISTORY.
  const { changes } = await client.counter("a").history();
  expect(changes.map(({ value, by }) => `${value} ${by.user}`)).toEqual(expected);
  const { stdout } = await runCli(["history", "a", "--from", archive]);
  expect(stdout).toMatch(/ 13 +0 +add request order-1 user bob\n/);
});
