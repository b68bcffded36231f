/** Where the commands on a customer are refused, and what their errors say. */
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { expect, test } from "vitest";

test("one shard refuses them in every kind of transaction, as several shards have to", async () => {
  const server = await openSecured();
  const ask = await server.client(adminSecret);
  for (const command of ["Q.PERIOD {a} EVERY month", "Q.NEWPERIOD {a} upgrade", "Q.CUSTOMER {a}", "Q.ERASE {a}"]) {
    const words = command.split(" ");
    const [name = ""] = words;
    await ask("MULTI");
    expect(await ask(...words)).toBe("-ERR Command not allowed inside a transaction");
    await ask("DISCARD");
    const text = `${name} is not possible in a transaction; send it alone`;
    expect(await ask("Q.TRANSACTION", `*${words.length}`, ...words)).toBe(`-ERR ${text}`);
    expect(await ask("Q.FENCE", "lock", "1", ...words)).toBe(`-ERR Q.FENCE cannot run '${name.toLowerCase()}'`);
    const body = { operations: [{ type: "command", words }] };
    expect(await server.ask(adminSecret, "POST", "/v1/transactions", body)).toMatchObject([400, { detail: text }]);
  }
});

test("a user is told to name another customer only if that can help", async () => {
  const server = await openSecured();
  const ask = await server.client(await server.add("shop", { write: ["use:"] }), "shop");
  expect(await ask("Q.CUSTOMER", "{a}")).toMatch(/^-NOPERM .* read all keys, .*; write the customer with a prefix, /);
  expect(await ask("Q.ERASE", "use:{a}")).toMatch(
    /^-NOPERM .* rule of all keys that begin with use:, .* needs; .* --rules$/,
  );
});
