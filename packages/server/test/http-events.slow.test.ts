/** `GET /v1/events` on a real node. */
import { until } from "@quipu/testkit/fixtures/until";
import { beforeEach, expect, test } from "vitest";
import { EventStream } from "@quipu/testkit/fixtures/event-stream";
import { adminSecret, openSecured, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";

let server: SecuredServer;
/** A reader's position in the log of the first server. */
let elsewhere = "";
beforeEach(async () => {
  server = await openSecured();
});

const watch = (query: string, token = adminSecret, id?: string): Promise<EventStream> =>
  EventStream.open(`http://127.0.0.1:${server.httpPort}/v1/events?${query}`, {
    authorization: `Bearer ${token}`,
    ...(id === undefined ? {} : { "last-event-id": id }),
  });

test("a counter and a prefix are watched, with the rights of the user, until the client or the server goes", async () => {
  const client = async (...words: readonly string[]): Promise<void> => {
    const body = { operations: [{ type: "command", words }] };
    expect(await server.ask(adminSecret, "POST", "/v1/transactions", body)).toMatchObject([200, {}]);
  };
  await client("SET", "page:1", "5");
  const one = await watch("key=page:1");
  const all = await watch("prefix=page:");
  await client("INCR", "page:1");
  await client("INCR", "page:2");
  await client("SET", "page:3", "text");
  await client("HINCRBY", "page:4", "views", "1");
  await client("EXPIRE", "page:1", "1000");
  await client("INCR", "other");
  await client("DEL", "page:2");
  await until(() => all.changes.length === 6 && one.changes.length === 3);
  // The last one is the expiry.
  expect(one.changes).toEqual(["page:1=5", "page:1=6", "page:1=6"]);
  expect(all.changes).toEqual(["page:1=6", "page:2=1", "page:3=null", "page:4=null", "page:1=6", "page:2=null"]);
  expect(all.events.map(({ data }) => data["type"])).toEqual([
    "integer",
    "integer",
    "string",
    "hash",
    "integer",
    "none",
  ]);
  expect(all.events[0]?.data).toMatchObject({ key: "page:1", type: "integer", value: "6", shard: 0 });

  // The client goes away, and comes back where it was.
  all.close();
  for (const key of ["page:1", "page:1", "page:5"]) await client("INCR", key);
  await client("DEL", "page:3");
  const again = await watch("prefix=page:", adminSecret, all.lastId);
  await until(() => again.changes.length === 3);
  expect(again.changes).toEqual(["page:1=8", "page:5=1", "page:3=null"]);
  expect(again.events.every(({ event }) => event === "change")).toBe(true);

  elsewhere = again.lastId ?? "";
  const invented = Array.from({ length: 100 }, (_, shard) => `${shard}:1`).join();
  await expect(watch(`prefix=page:&after=${invented}`)).rejects.toThrow("does not know");

  // Who may not read a key does not see it change.
  const token = await server.add("reader", { read: ["page:"] });
  const own = await watch("prefix=page:1", token);
  expect(await server.ask(token, "GET", "/v1/events?prefix=")).toMatchObject([403, { code: "NOT_PERMITTED" }]);
  expect(await server.ask(token, "GET", "/v1/events?key=other")).toMatchObject([403, { code: "NOT_PERMITTED" }]);
  expect(await server.ask(undefined, "GET", "/v1/events?key=page:1")).toMatchObject([401, {}]);
  await server.ask(adminSecret, "DELETE", "/v1/users/reader");
  await until(async () => {
    await client("INCR", "page:1");
    return own.hasEnded;
  });
  expect(own.events.at(-1)).toMatchObject({ event: "end", data: { code: "UNAUTHENTICATED" } });

  for (const query of ["", "key=a&prefix=b", "prefix=a&after=nonsense", "key=a&database=16"]) {
    expect(await server.ask(adminSecret, "GET", `/v1/events?${query}`), query).toMatchObject([400, {}]);
  }

  // Does not wait for those who watch.
  const startMs = performance.now();
  await server.stop();
  expect(performance.now() - startMs).toBeLessThan(4_000);
  await until(() => one.hasEnded && again.hasEnded);
  expect(one.events.at(-1)).toMatchObject({ event: "end", data: { code: "SHUTTING_DOWN" } });
});

test("warnings of rules are events, too, and can be all that a client gets", async () => {
  const rules = [{ prefix: "seats:", min: "0", warnBelow: "10" }];
  expect((await server.ask(adminSecret, "PUT", "/v1/rules", { rules }))[0]).toBe(200);
  const all = await watch("prefix=seats:");
  const only = await watch("prefix=seats:&only=warnings");
  const set = (key: string, value: string): Promise<unknown> =>
    server.ask(adminSecret, "PUT", `/v1/counters/${key}`, { value });
  await set("seats:1", "12");
  await set("seats:1", "9");
  await until(() => all.events.length === 3 && only.events.length === 1);
  expect(all.events.map(({ event }) => event)).toEqual(["change", "change", "warning"]);
  expect(only.events[0]).toMatchObject({
    event: "warning",
    data: { key: "seats:1", value: "9", below: "10", shard: 0, position: all.events[1]?.data["position"] },
  });
  all.close();
  only.close();

  // This log is shorter than that of the first server.
  expect(elsewhere).toMatch(/^0:\d+@[0-9a-f]{12}$/);
  const [prefix, key] = [
    await watch("prefix=seats:", adminSecret, elsewhere),
    await watch(`key=seats:1&after=${elsewhere}`),
  ];
  await until(() => prefix.events.length === 1 && key.events.length === 1);
  expect(prefix.events[0]).toMatchObject({ event: "gap", data: { missing: "changes" } });
  expect(key.changes).toEqual(["seats:1=9"]);
  await set("seats:1", "20");
  await until(() => prefix.events.length === 2 && key.events.length === 2);
  expect(prefix.changes).toEqual(["seats:1=20"]);
});

test.each(["0:0,10923:1", `0:${2 ** 52}`])("a client may come back at the position %s", async (position) => {
  const stream = await watch("prefix=page:", adminSecret, `${position}@1`);
  await until(() => stream.events.length > 0);
  expect(stream.events[0]?.event).toBe("gap");
  stream.close();
});
