/** `Q.EVENTS`, and `client.watch()`, which uses it. */
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { type Client, connect, type WatchEvent, type WatchOptions } from "quipudb-client";
import { expect, test } from "vitest";

const shown = (event: WatchEvent): string => {
  if (event.type === "gap") return "gap";
  if (event.type === "change") return `${event.key}=${String(event.value ?? event.valueType)}`;
  return `${event.key}${event.field === undefined ? "" : `.${event.field}`} ${event.value} ${event.is} ${event.limit}`;
};

/** Reads until the iteration ends. */
function reading(
  client: Client,
  options: WatchOptions,
): { readonly events: WatchEvent[]; readonly end: Promise<void> } {
  const events: WatchEvent[] = [];
  const read = async (): Promise<void> => {
    for await (const event of client.watch(options)) events.push(event);
  };
  return { events, end: read() };
}

test("the SDK gets each change, and goes on after a position, until it is told to stop", async () => {
  const { port, events } = await openTestServer();
  const client = await connect(`quipu://127.0.0.1:${port}`);
  afterTest(() => client.close());
  await client.counter("stock:1").set(5n);
  const stop = new AbortController();
  const one = reading(client, { key: "stock:1", signal: stop.signal });
  const all = reading(client, { prefix: "stock:", signal: stop.signal });
  await until(() => one.events.length === 1 && events.readers === 2);
  for (const key of ["stock:1", "stock:2", "other"]) await client.counter(key).add(1n);
  await client.run(["SET", "stock:3", "text"]);
  await client.counter("stock:2").delete();
  await until(() => all.events.length === 4);
  expect(one.events.map(shown)).toEqual(["stock:1=5", "stock:1=6"]);
  expect(all.events.map(shown)).toEqual(["stock:1=6", "stock:2=1", "stock:3=string", "stock:2=none"]);
  const [first] = all.events;
  const after = first?.type === "change" ? first.position : null;
  const again = reading(client, { prefix: "stock:", after: after ?? "", signal: stop.signal });
  await until(() => again.events.length === 2);
  expect(again.events.map(shown)).toEqual(["stock:3=string", "stock:2=none"]);
  stop.abort();
  await Promise.all([one.end, all.end, again.end]);
  // The server forgets them.
  await until(() => events.readers === 0);
  await expect(client.watch({}).next()).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
});

test("warnings of rules come after the change, also to a reader that was away", async () => {
  const { port, events } = await openTestServer();
  const client = await connect(`quipu://127.0.0.1:${port}`);
  afterTest(() => client.close());
  await client.setRule("stock:", { min: 0, max: 100, warnBelow: 10, warnAbove: "90%" });
  expect(await client.rules("stock:")).toEqual([
    { prefix: "stock:", properties: "MIN 0 MAX 100 WARN BELOW 10 WARN ABOVE 90%" },
  ]);
  const stop = new AbortController();
  const all = reading(client, { prefix: "stock:", signal: stop.signal });
  await until(() => events.readers === 1);
  await client.counter("stock:1").set(10n);
  await client.run(["HSET", "stock:2", "red", "91"]);
  await until(() => all.events.length === 3);
  for (const delta of [-1n, -1n, 3n, -3n]) await client.counter("stock:1").add(delta);
  const expected = ["stock:1=9", "stock:1 9 below 10", "stock:1=8", "stock:1=11", "stock:1=8", "stock:1 8 below 10"];
  await until(() => all.events.length === 9);
  expect(all.events.map(shown)).toEqual(["stock:1=10", "stock:2=hash", "stock:2.red 91 above 90", ...expected]);
  const [first] = all.events;
  const after = first?.type === "change" ? (first.position ?? "") : "";
  const again = reading(client, { prefix: "stock:", after, signal: stop.signal });
  const one = reading(client, { key: "stock:1", after, signal: stop.signal });
  const warnings = reading(client, { prefix: "stock:", only: "warnings", after, signal: stop.signal });
  await until(() => again.events.length === 5 && one.events.length === 3 && warnings.events.length === 3);
  expect(again.events.map(shown)).toEqual([
    "stock:2=hash",
    "stock:2.red 91 above 90",
    "stock:1 9 below 10",
    "stock:1=8",
    "stock:1 8 below 10",
  ]);
  expect(one.events.map(shown)).toEqual(["stock:1 9 below 10", "stock:1=8", "stock:1 8 below 10"]);
  await client.counter("stock:4").set(50n);
  await client.counter("stock:4").set(5n);
  await until(() => warnings.events.length === 4);
  expect(warnings.events.map(shown)).toEqual([
    "stock:2.red 91 above 90",
    "stock:1 9 below 10",
    "stock:1 8 below 10",
    "stock:4 5 below 10",
  ]);
  stop.abort();
  await Promise.all([all.end, again.end, one.end, warnings.end]);
});

test("a connection waits for a change as long as it wants, and its position says where to go on", async () => {
  const { client, events } = await openTestServer();
  const [watching, changing] = [await client(), await client()];
  const position = /^\*2\r\n\$\d+\r\n(0:\d+@7c1f09aa2be4)\r\n\*0\r\n$/.exec(
    await watching.ask("Q.EVENTS a PREFIX"),
  )?.[1];
  expect(position).toBeDefined();
  const next = watching.ask(`Q.EVENTS a PREFIX AFTER ${position} WAIT 60000`);
  await changing.ask("INCR b");
  await changing.ask("INCR a1");
  expect(await next).toMatch(
    /^\*2\r\n\$\d+\r\n(0:\d+@7c1f09aa2be4)\r\n\*1\r\n\*5\r\n\$\d+\r\n\1\r\n\$6\r\nchange\r\n\$2\r\na1\r\n\$7\r\ninteger\r\n:1\r\n$/,
  );
  expect(events.readers).toBe(1);
  for (const words of ["k AFTER 5", "k COUNT 0", "k WAIT -1", "k WAIT", "k PREFIX PREFIX", "k SINCE 5"]) {
    expect(await changing.ask(`Q.EVENTS ${words}`), words).toMatch(/^-ERR /);
  }
  watching.destroy();
  await until(() => events.readers === 0);
});

test("a client that connects anew for each page gets every change, and needs no WAIT", async () => {
  const { client } = await openTestServer();
  const changing = await client();
  const begin = /0:\d+@\w+/.exec(await changing.ask("Q.EVENTS big: PREFIX"))?.[0] ?? "";
  const keys = Array.from({ length: 150 }, (_, at) => `big:${at}`);
  await changing.ask(`MSET ${keys.map((key) => `${key} 1`).join(" ")}`);
  await changing.ask("SET big:after 1");
  const seen: string[] = [];
  const pages: number[] = [];
  for (let after = begin; pages.at(-1) !== 0 && pages.length < 5;) {
    const connection = await client();
    const reply = await connection.ask(`Q.EVENTS big: PREFIX AFTER ${after}`);
    const found = [...reply.matchAll(/big:\w+/g)].map(([key]) => key);
    seen.push(...found);
    pages.push(found.length);
    after = /0:\d+@\w+/.exec(reply)?.[0] ?? "";
    connection.destroy();
  }
  expect(pages).toEqual([150, 1, 0]);
  expect(seen).toEqual([...keys, "big:after"]);
});

test("a watch reports each reply, and each failure that it retries", async () => {
  const server = await openTestServer();
  const client = await connect(`quipu://127.0.0.1:${server.port}`);
  afterTest(() => client.close());
  const [stop, statuses] = [new AbortController(), [] as boolean[]];
  const { end } = reading(client, { prefix: "", signal: stop.signal, onStatus: (error) => statuses.push(!error) });
  await until(() => statuses.includes(true));
  await server.server.close();
  await until(() => statuses.includes(false));
  stop.abort();
  await end;
});
