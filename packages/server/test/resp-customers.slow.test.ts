/** Where the commands on a customer are refused, what their errors say, and how a large one is erased. */
import { adminSecret, type Client, openSecured, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";
import { expect, onTestFinished, test, vi } from "vitest";

test("one shard refuses them in every kind of transaction, as several shards have to", async () => {
  const server = await openSecured();
  const ask = await server.client(adminSecret);
  for (const command of ["Q.PERIOD {a} EVERY month", "Q.NEWPERIOD {a} upgrade", "Q.CUSTOMER {a}", "Q.ERASE {a}"]) {
    const words = command.split(" ");
    const [name = ""] = words;
    await ask("MULTI");
    expect(await ask(...words)).toBe("-ERR Command not allowed inside a transaction");
    await ask("DISCARD");
    const text = `${name} is not allowed in a transaction; send it separately`;
    expect(await ask("Q.TRANSACTION", `*${words.length}`, ...words)).toBe(`-ERR ${text}`);
    expect(await ask("Q.FENCE", "lock", "1", ...words)).toBe(`-ERR Q.FENCE cannot run '${name.toLowerCase()}'`);
    const body = { operations: [{ type: "command", words }] };
    expect(await server.ask(adminSecret, "POST", "/v1/transactions", body)).toMatchObject([400, { detail: text }]);
  }
});

test("a batch refuses Q.ERASE, because it could run only its first step", async () => {
  const ask = await (await openSecured()).client(adminSecret);
  const [session = ""] = /[0-9a-f]{12}-[0-9a-f]{32}/.exec(String(await ask("Q.SESSION"))) ?? [];
  expect(await ask("Q.BATCH", session, "1", "1", "Q.ERASE", "{a}")).toBe(
    "-ERR Q.ERASE is not allowed in a batch; send it separately",
  );
});

test("a user is told to name another customer only if that can help", async () => {
  const server = await openSecured();
  const ask = await server.client(await server.add("shop", { write: ["use:"] }), "shop");
  expect(await ask("Q.CUSTOMER", "{a}")).toMatch(
    /^-NOPERM .* read all keys, .*; include a prefix in the customer name, /,
  );
  expect(await ask("Q.ERASE", "use:{a}")).toMatch(
    /^-NOPERM .* rule of all keys that start with use:, .* needs; .* --rules$/,
  );
});

test("a user without the right cannot make the server compute the rules of a zone", async () => {
  const server = await openSecured();
  const ask = await server.client(await server.add("shop", { write: ["use:"] }), "shop");
  const lookups = vi.spyOn(Intl.DateTimeFormat.prototype, "formatToParts");
  onTestFinished(() => lookups.mockRestore());
  const words = ["Q.PERIOD", "use:{a}", "EVERY", "month", "ZONE", "Europe/Lisbon"];
  for (const outer of [[], ["Q.ONCE", "id"]]) expect(await ask(...outer, ...words)).toMatch(/^-NOPERM /);
  expect(lookups.mock.calls.length).toBe(0);
});

test("the errors of holds say what to do, and name no outdated amount", async () => {
  const ask = await (await openSecured()).client(adminSecret);
  await ask("Q.HOLD", "job", "600000", "ADD", "use:{a}", "500");
  await ask("Q.SETTLE", "job", "PART", "ADD", "use:{a}", "400");
  expect(await ask("Q.ERASE", "{a}")).toMatch(/^-HELD .*; settle or release it first .*Q.HOLDS KEY.*; key=use:\{a\}$/);
  expect(await ask("Q.SETTLE", "job", "ADD", "use:{a}", "-450")).toBe(
    "-ERR the hold adds to use:{a}, so its amounts must be positive or 0; nothing was changed",
  );
});

const largeKeys = 3_000;

/** Opens a server on which `{a}` has too many keys for one request. Each has a closed window and an open one. */
async function withLargeCustomer(flags: object = {}): Promise<[SecuredServer, Client]> {
  const server = await openSecured({ "request-steps": 100_000, ...flags });
  const ask = await server.client(adminSecret);
  const addToAll = (keys: number): Promise<unknown> =>
    Promise.all(Array.from({ length: keys }, (_, number) => ask("INCR", `use:{a}:${number}`)));
  await ask("Q.RULE", "SET", "use:", "EVERY", "year", "KEEP", "2");
  await addToAll(largeKeys / 2);
  expect(await ask("Q.NEWPERIOD", "use:{a}", "first")).toContain(1);
  await addToAll(largeKeys);
  await ask("INCR", "use:{b}");
  return [server, ask];
}

test.each([1, 2])("a customer that is too large for one request is erased once, on %d shards", async (shards) => {
  const [, ask] = await withLargeCustomer({ shards });
  for (const command of ["Q.CUSTOMER {a}", "Q.PERIOD {a} EVERY year", "Q.NEWPERIOD {a} second"])
    expect(await ask(...command.split(" "))).toMatch(/^-ERR .* too many steps .* split it up by using longer prefixes/);
  await ask("Q.HOLD", "job", "600000", "ADD", "use:{a}:7", "1");
  expect(await ask("Q.ERASE", "{a}")).toMatch(/^-HELD use:\{a\}:7 /);
  expect(await ask("DBSIZE")).toBe(largeKeys + 1);
  await ask("Q.RELEASE", "job");
  const erase = (): Promise<unknown> => ask("Q.ONCE", "id", "Q.ERASE", "{a}");
  const pipeline = [ask("INCR", "{a}:before"), erase(), ask("Q.CUSTOMER", "{a}"), ask("INCR", "{a}:after"), erase()];
  const nothing = [null, null, null, null, []];
  expect(await Promise.all(pipeline)).toEqual([1, largeKeys + 1, nothing, 1, largeKeys + 1]);
  expect(await ask("DBSIZE")).toBe(2);
});

test("also over HTTP", async () => {
  const [server, ask] = await withLargeCustomer();
  const erased = { customer: "{a}", keys: largeKeys };
  expect(await server.ask(adminSecret, "DELETE", "/v1/customers/%7Ba%7D")).toEqual([200, erased]);
  expect(await ask("DBSIZE")).toBe(1);
});
