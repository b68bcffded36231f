/**
 * The files of the page, and what it reads: `GET /v1/overview` and the amounts of a counter, on a real node with users.
 */
import type { ClusterSection, CountersSection, HoldsSection, Overview } from "@quipu/page";
import { until } from "@quipu/testkit/fixtures/until";
import { beforeEach, expect, test } from "vitest";
import { EventStream } from "@quipu/testkit/fixtures/event-stream";
import { adminSecret, openSecured, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";

let server: SecuredServer;
let url: string;
beforeEach(async () => {
  server = await openSecured();
  url = `http://127.0.0.1:${server.httpPort}`;
});

/** Over the wire, for a phone on a slow network. */
const wireBytesMax = 150_000;

test("the page needs no token and nothing from elsewhere, is small, and is sent once", async () => {
  let bytes = 0;
  for (const path of ["/", "/page.js", "/page.css"]) {
    const response = await fetch(url + path);
    expect(response.status, path).toBe(200);
    expect(response.headers.get("content-encoding")).toBe("gzip");
    bytes += Number(response.headers.get("content-length"));
    const policy = response.headers.get("content-security-policy");
    expect(policy).toContain("default-src 'none'");
    expect(policy).not.toContain("unsafe");
    const etag = response.headers.get("etag") ?? "";
    expect(etag).toMatch(/^"[\w-]{22}-gzip"$/);
    expect(await response.text()).not.toMatch(/(?:src|href)="https?:/);
    const again = await fetch(url + path, { headers: { "if-none-match": etag } });
    expect(again.status, path).toBe(304);
    const plain = await fetch(url + path, { headers: { "accept-encoding": "identity" } });
    expect(plain.headers.get("content-encoding")).toBeNull();
    await plain.arrayBuffer();
  }
  expect(bytes).toBeGreaterThan(1_000);
  expect(bytes).toBeLessThan(wireBytesMax);
});

test("at the address of the page, commands still need a token", async () => {
  const response = await fetch(url, { method: "POST", body: '["INCR","a"]' });
  expect(response.status).toBe(401);
});

const watch = (token: string): Promise<EventStream> =>
  EventStream.open(`${url}/v1/overview`, { authorization: `Bearer ${token}` });

function last<Name extends keyof Overview>(stream: EventStream, name: Name): Overview[Name] | undefined {
  return stream.events.findLast(({ event }) => event === name)?.data as Overview[Name] | undefined;
}

test("a page sees what its user may see, and only what has changed", async () => {
  const admin = await server.client(adminSecret);
  await admin("Q.RULE", "SET", "stock:", "MIN", "0");
  for (const key of ["stock:1", "stock:2", "other"]) await admin("SET", key, "5");
  await admin("Q.HOLD", "cart", "60000", "OWNER", "shop", "ADD", "stock:1", "-3");
  const all = await watch(adminSecret);
  const counters = (stream: EventStream): CountersSection | undefined => last(stream, "counters");
  await until(() => counters(all)?.scarce?.length === 2 && last(all, "holds")?.oldest.length === 1);
  expect(last(all, "user")).toEqual({ name: "admin", isAdmin: true, read: [""], write: [""], rules: [] });
  expect(last(all, "health")).toMatchObject({ level: "good", remedies: [] });
  expect(last(all, "cluster")).toMatchObject({ respPort: server.respPort, keys: 3 } satisfies Partial<ClusterSection>);
  expect(counters(all)?.scarce).toEqual([
    { database: 0, key: "stock:1", value: "5", left: "2" },
    { database: 0, key: "stock:2", value: "5", left: "5" },
  ]);
  const isBusy = (key: string): boolean => counters(all)?.busiest.some((each) => each.key === key) === true;
  for (const key of ["other", "stock:2"]) {
    await until(async () => {
      await admin("SET", key, "5");
      return isBusy(key);
    });
  }
  expect(last(all, "holds")).toMatchObject({
    open: 1,
    isWhole: true,
    oldest: [{ id: "cart", owner: "shop", amounts: [{ key: "stock:1", delta: "-3" }] }],
  } satisfies { readonly [Name in keyof HoldsSection]: unknown });

  const token = await server.add("reader", { read: ["stock:2"] });
  const some = await watch(token);
  await until(() => counters(some)?.scarce?.length === 1);
  expect(counters(some)).toMatchObject({
    scarce: [{ key: "stock:2" }],
    busiest: [{ key: "stock:2" }],
    emptyCount: 0,
  });
  expect(last(some, "holds")).toEqual({ open: 0, oldest: [], isWhole: true });
  // Who may read a counter sees its holds, as in Q.HOLDS.
  const shop = await watch(await server.add("shop", { read: ["stock:1"] }));
  await until(() => last(shop, "holds")?.oldest.length === 1);
  shop.close();

  const count = (name: string): number => all.events.filter(({ event }) => event === name).length;
  const [users, seen] = [count("user"), count("counters")];
  await admin("DECRBY", "stock:2", "5");
  await until(() => counters(all)?.emptyCount === 1);
  expect(count("counters")).toBeGreaterThan(seen);
  expect(count("user")).toBe(users);

  // Who loses the right to look sees nothing more.
  expect(await server.ask(adminSecret, "DELETE", "/v1/users/reader")).toEqual([204, ""]);
  await admin("INCR", "stock:2");
  await until(() => some.hasEnded);
  expect(some.events.at(-1)).toMatchObject({ event: "end", data: { code: "UNAUTHENTICATED" } });
  all.close();
});

test("one stream also tells when the counter that a page shows has changed", async () => {
  const admin = await server.client(adminSecret);
  await admin("SET", "a/b?c", "5");
  const headers = { authorization: `Bearer ${adminSecret}` };
  const page = await EventStream.open(`${url}/v1/overview?counter=${encodeURIComponent("a/b?c")}`, headers);
  const news = (): number => page.events.filter(({ event }) => event === "counter").length;
  for (const change of [
    ["INCR", "a/b?c"],
    ["Q.HOLD", "cart", "60000", "ADD", "a/b?c", "-1"],
    ["Q.BOUND", "a/b?c", "MAX", "9"],
  ]) {
    await until(() => news() > 0);
    const before = news();
    await admin(...(change as [string, ...string[]]));
    await until(() => news() === before + 1);
  }
  page.close();
});

test("a part of a name is enough to find a counter, for each user among the own ones", async () => {
  const admin = await server.client(adminSecret);
  for (const key of ["stock:shirt:red", "stock:mug", "shirt", "stock:a*b", "stock:aXb"]) await admin("SET", key, "5");
  const find = async (token: string, query: string): Promise<unknown> => {
    const [status, body] = await server.ask(token, "GET", `/v1/counters?${query}`);
    if (status !== 200) return status;
    return (body as { readonly counters: readonly { readonly key: string }[] }).counters.map(({ key }) => key).sort();
  };
  expect(await find(adminSecret, "contains=shirt")).toEqual(["shirt", "stock:shirt:red"]);
  expect(await find(adminSecret, "contains=a*b")).toEqual(["stock:a*b"]);
  const clerk = await server.add("clerk", { read: ["stock:"] });
  expect(await find(clerk, "prefix=stock:&contains=shirt")).toEqual(["stock:shirt:red"]);
  expect(await find(clerk, "contains=shirt")).toBe(403);
});

test("the amounts of a counter are those of Q.INFO, with the rules that say so", async () => {
  const admin = await server.client(adminSecret);
  await admin("Q.RULE", "SET", "seat:", "MIN", "0");
  await admin("SET", "seat:1", "9007199254740993");
  await admin("Q.BOUND", "seat:1", "MAX", "9007199254741000");
  await admin("Q.HOLD", "cart:2", "60000", "ADD", "seat:1", "-3");
  expect(await server.ask(adminSecret, "GET", "/v1/counters/seat:1/available")).toEqual([
    200,
    {
      counter: expect.objectContaining({ value: "9007199254740993", min: "0", max: "9007199254741000" }) as unknown,
      held: "3",
      available: "9007199254740990",
      grants: [],
      adding: "0",
      room: "7",
      holds: 1,
      rules: [
        { property: "MIN", value: "0", prefix: "seat:" },
        { property: "MAX", value: "9007199254741000", prefix: null },
      ],
    },
  ]);
});

test("a customer has the windows of each key, and on request only what the user may read", async () => {
  const admin = await server.client(adminSecret);
  for (const command of [
    "Q.RULE SET use: MAX 9 EVERY month ZONE Asia/Tokyo KEEP 2",
    "Q.RULE SET calls: MAX 9 EVERY month",
    "Q.PERIOD calls:{a} EVERY year ZONE Europe/Berlin",
    ...["use:{a}", "calls:{a}", "credit:{a}", "use:{b}"].map((key) => `INCR ${key}`),
  ]) {
    await admin(...command.split(" "));
  }
  const read = async (token: string, path: string) => (await server.ask(token, "GET", `/v1/customers/${path}`))[1];
  const use = { key: "use:{a}", resets: { every: "month", zone: "Asia/Tokyo", periodOf: null } };
  const credit = { key: "credit:{a}", resets: null };
  expect(await read(adminSecret, "{a}")).toMatchObject({
    period: { of: "calls:{a}" },
    keys: [{ resets: { every: "year", zone: "Europe/Berlin", periodOf: "calls:{a}" } }, credit, use],
  });
  const token = await server.add("customer-a", { read: ["use:{a}", "credit:{a}"] });
  expect(await read(token, "{a}?onlyReadable=true")).toMatchObject({ period: null, keys: [credit, use] });
  for (const path of ["{a}", "{b}?onlyReadable=true", "calls:{a}?onlyReadable=true"])
    expect(await read(token, path)).toMatchObject({ code: "NOT_PERMITTED" });
});

test("a customer's decisions make it busy", async () => {
  const admin = await server.client(adminSecret);
  const plans = { only: { requests: { meter: "requests", max: 1_000_000 } } };
  await admin("Q.PLANS", "APPLY", JSON.stringify({ prefix: "busy:", default: "only", plans }));
  const stream = await watch(adminSecret);
  const row = (): unknown => last(stream, "counters")?.busiest.find(({ key }) => key === "busy:{acme}");
  await until(async () => {
    await admin("Q.ADMIT", "busy:{acme}", "USE", "requests", "1");
    return row() !== undefined;
  });
  expect(row()).toMatchObject({ value: null, isCustomer: true });
  stream.close();
});
