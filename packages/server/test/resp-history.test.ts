/**
 * `Q.HISTORY` and the SDK's `history()`: what clients get, in which order, and who has to wait. `history.deep.test.ts` has
 * the real archive.
 */
import { QuipuError } from "@quipu/core";
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { afterTest, openTestServer, type TestServer } from "@quipu/testkit/fixtures/resp-server";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import type { HistoryDocument } from "../src/history/history-document.ts";
import { type HistoryQuestion, HistoryReader } from "../src/history/history-reader.ts";

const noArchive = { archive: () => undefined, archiveNow: () => undefined, cluster: () => undefined };

const noAuthor = { user: null, idempotencyKey: null, session: null, transaction: null, holds: [] };
const stock: HistoryDocument = {
  ...{ key: "stock:7", database: 0, from: "1970-01-01T00:00:01.000Z", until: "1970-01-01T00:00:09.000Z" },
  ...{ before: null, value: "12", held: "3", omitted: 4 },
  changes: [
    {
      ...{ at: "1970-01-01T00:00:02.000Z", change: "+20", value: "20", held: "0", operation: "set", requests: 1 },
      ...{ ...noAuthor, position: "7" },
    },
    {
      ...{ at: "1970-01-01T00:00:03.000Z", change: "-8", value: "12", held: "3", operation: "hold", requests: 1 },
      ...{ ...noAuthor, user: "shop", idempotencyKey: "order-1", holds: [{ id: "cart", owner: "ann" }], position: "8" },
    },
  ],
};

/** A server whose archive answers when the test wants it. */
interface ArchivedServer extends TestServer {
  readonly questions: readonly HistoryQuestion[];
  /** Resolves when a question has come. */
  asked(): Promise<void>;
  answer(result: HistoryDocument | QuipuError): void;
}

async function openArchived(adminSecret?: string): Promise<ArchivedServer> {
  const questions: HistoryQuestion[] = [];
  const waiting: ((result: HistoryDocument | QuipuError) => void)[] = [];
  let heard = (): void => undefined;
  const read = (question: HistoryQuestion): Promise<HistoryDocument> =>
    new Promise((resolve, reject) => {
      questions.push(question);
      waiting.push((result) => (result instanceof QuipuError ? reject(result) : resolve(result)));
      heard();
    });
  const server = await openTestServer({ history: { read } }, adminSecret === undefined ? {} : { adminSecret });
  return {
    ...server,
    questions,
    asked: async () => {
      if (waiting.length === 0) await new Promise<void>((resolve) => (heard = resolve));
    },
    answer: (result) => waiting.shift()?.(result),
  };
}

test("the reply is a map, in RESP2 a flat array; what a change does not have is left out", async () => {
  const server = await openArchived();
  const client = await server.client();
  const ask = async (): Promise<string> => {
    client.lines("Q.HISTORY stock:7");
    await server.asked();
    server.answer(stock);
    const reply = await client.takeThrough("position\r\n:8\r\n");
    return reply.replaceAll(/\$\d+\r\n/g, "").replaceAll("\r\n", " ");
  };
  const counter = (none: string): string =>
    `value :12 held :3 before ${none} from-ms :1000 until-ms :9000 omitted :4 changes *2`;
  const set = "at-ms :2000 change :20 value :20 held :0 operation set requests :1 position :7";
  const hold = "at-ms :3000 change :-8 value :12 held :3 operation hold requests :1";
  const author = "user shop idempotency-key order-1 holds *1 *2 cart ann position :8 ";
  expect(await ask()).toBe(`*14 ${counter("$-1")} *14 ${set} *20 ${hold} ${author}`);
  await client.ask("HELLO 3");
  expect(await ask()).toBe(`%7 ${counter("_")} %7 ${set} %10 ${hold} ${author}`);
});

test("later commands of the connection wait for it, and other clients do not", async () => {
  const server = await openArchived();
  const [client, other] = [await server.client(), await server.client()];
  client.lines("INCR a", "Q.HISTORY stock:7", "INCR a", "GET a");
  await server.asked();
  expect(await client.take(":1\r\n")).toBe(":1\r\n");
  expect(await other.ask("INCR a")).toBe(":2\r\n");
  expect(await other.ask("GET a")).toBe("$1\r\n2\r\n");
  expect(client.received).toBe("");
  server.answer(new QuipuError("OVERLOADED", "reading the history took longer than 60 s"));
  const rest = "-OVERLOADED reading the history took longer than 60 s\r\n:3\r\n$1\r\n3\r\n";
  expect(await client.take(rest)).toBe(rest);
});

test("times are written as how long ago, or in Unix time", async () => {
  const server = await openArchived();
  const client = await server.client();
  client.lines("SELECT 3", "Q.HISTORY stock:7 since 1000 COUNT 7 UNTIL 2000", "Q.HISTORY k SINCE 12h", "Q.HISTORY k");
  const questions: HistoryQuestion[] = [];
  for (let at = 0; at < 3; at++) {
    await server.asked();
    questions.push(server.questions[at] as HistoryQuestion);
    server.answer(stock);
  }
  const key = Buffer.from("stock:7");
  expect(questions[0]).toEqual({ database: 3, key: new Uint8Array(key), sinceMs: 1000, untilMs: 2000, limit: 7 });
  const hours = questions.slice(1).map(({ sinceMs }) => Math.round((Date.now() - sinceMs) / 3_600_000));
  expect(hours).toEqual([12, 7 * 24]);

  const another = await server.client();
  expect(await another.ask("Q.HISTORY")).toMatch(/^-ERR wrong number of arguments/);
  for (const words of ["SINCE", "SINCE 1 SINCE 2", "BEFORE 1"]) {
    expect(await another.ask(`Q.HISTORY k ${words}`), words).toBe("-ERR syntax error\r\n");
  }
  for (const words of ["SINCE 7", "COUNT 1"])
    expect(await another.ask(`Q.HISTORY k ${words} x`)).toMatch(/^-ERR syntax/);
  for (const time of ["yesterday", "-1", "9000000000000000"]) {
    expect(await another.ask(`Q.HISTORY k UNTIL ${time}`), time).toMatch(
      /^-ERR a time must be an age such as 7d, 12h or 30m/,
    );
  }
  for (const limit of [0, 10_001])
    expect(await another.ask(`Q.HISTORY k COUNT ${limit}`)).toMatch(/^-ERR COUNT must be 1 to/);
  const refused = "+OK\r\n-ERR Command not allowed inside a transaction\r\n";
  another.lines("MULTI", "Q.HISTORY k");
  expect(await another.take(refused)).toBe(refused);
  expect(server.questions).toHaveLength(3);
});

test("a hash has a history for each field, and the error says how to ask for it", async () => {
  const server = await openArchived();
  const client = await server.client();
  await client.ask("HINCRBY cart:7 count 2");
  await client.ask("INCR a");
  expect(await client.ask("Q.HISTORY cart:7")).toMatch(/^-WRONGTYPE cart:7 is a hash, .*Q.HISTORY key FIELD name/);
  expect(await client.ask("Q.HISTORY a FIELD count")).toMatch(/^-WRONGTYPE a is not a hash/);
  expect(server.questions).toHaveLength(0);
  client.lines("Q.HISTORY cart:7 COUNT 3 FIELD count");
  await server.asked();
  server.answer(stock);
  await client.takeThrough("position\r\n:8\r\n");
  const [key, field] = [new Uint8Array(Buffer.from("cart:7")), new Uint8Array(Buffer.from("count"))];
  expect(server.questions).toMatchObject([{ database: 0, key, field, limit: 3 }]);
});

test("a node without an archive says so", async () => {
  const client = await (await openTestServer()).client();
  expect(await client.ask("Q.HISTORY stock:7")).toBe(
    "-ERR this node has no archive, which history requires; start it with --archive\r\n",
  );
});

test("the SDK asks on a connection of its own, so that its other calls do not wait", async () => {
  const server = await openArchived();
  const client = await connect(`quipu://127.0.0.1:${server.port}`);
  afterTest(() => client.close());
  const counter = client.counter("stock:7");
  const found = counter.history({ sinceMs: 1000, limit: 2 });
  await server.asked();
  expect(await counter.add(5n)).toBe(5n);
  server.answer(stock);
  const history = await found;
  expect(server.questions[0]).toMatchObject({ sinceMs: 1000, limit: 2 });
  expect(history).toMatchObject({ key: "stock:7", value: 12n, held: 3n, before: null, fromMs: 1000, omitted: 4 });
  expect(history.changes).toMatchObject([
    { atMs: 2000, change: 20n, value: 20n, held: 0n, operation: "set", requests: 1, by: noAuthor },
    {
      ...{ atMs: 3000, change: -8n, value: 12n, held: 3n, operation: "hold" },
      by: { user: "shop", idempotencyKey: "order-1", holds: [{ id: "cart", owner: "ann" }] },
    },
  ]);
  expect(JSON.parse(JSON.stringify(history))).toMatchObject({ value: "12", changes: [{ change: "20" }, {}] });

  const abandoned = counter.history();
  await server.asked();
  await client.close();
  await expect(abandoned).rejects.toMatchObject({ code: "CONNECTION_LOST", outcome: "definite" });
  server.answer(stock);
});

test.each(["is removed", "loses its prefix"])(
  "a user that %s while the archive is read gets no history",
  async (change) => {
    const server = await openArchived("secret");
    const { users, replica } = server;
    const token = await users.put("shop", { read: ["stock:"], write: [], isAdmin: false });
    const client = await server.client();
    await client.ask(`AUTH ${token}`);
    client.lines("Q.HISTORY stock:7");
    await server.asked();
    const history = new HistoryReader(noArchive);
    history.read = async () => {
      if (change === "is removed") await users.remove("shop");
      else await users.put("shop", { read: ["cart:"], write: [], isAdmin: false });
      return stock;
    };
    const http = await testApplication(replica, undefined, undefined, { users, history });
    afterTest(() => http.application.close());
    const { status } = await http.send("GET", "/v1/counters/stock:7/history", undefined, {
      authorization: `Bearer ${token}`,
    });
    expect(status).toBe(change === "is removed" ? 401 : 403);
    server.answer(stock);
    expect(await client.takeThrough("\r\n")).toMatch(/^-NOPERM/);
  },
);

test("a user cannot take all places of those who wait for a history, and users take turns", async () => {
  // Without an archive, each question ends as soon as it has its turn.
  const reader = new HistoryReader(noArchive);
  const ends: string[] = [];
  const ask = (owner: string): Promise<unknown> =>
    reader
      .read({ database: 0, key: Uint8Array.of(1), sinceMs: 0, limit: 1 }, owner)
      .catch(({ code }: QuipuError) => ends.push(code === "OVERLOADED" ? `${owner} refused` : owner));
  await Promise.all([..."aaaaaaaab"].map(ask));
  expect(ends).toEqual(["a refused", "a refused", "a", "b", "a", "a", "a", "a", "a"]);
});
