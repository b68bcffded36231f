/** CLIENT LIST and CLIENT KILL on a server with users. */
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { expect, test } from "vitest";

test("CLIENT LIST names the user of each connection, and CLIENT KILL USER ends only that user's", async () => {
  const server = await openTestServer({}, { adminSecret: "secret" });
  const [admin, shop, office] = [await server.client(), await server.client(), await server.client()];
  await admin.ask("AUTH secret");
  for (const [name, client] of Object.entries({ shop, office })) {
    await client.ask(`AUTH ${await server.users.put(name, { read: [], write: ["n"], isAdmin: false })}`);
  }
  expect((await admin.ask("CLIENT LIST")).match(/user=\w+/g)).toEqual(["user=admin", "user=shop", "user=office"]);
  expect(await admin.ask("CLIENT KILL USER default")).toBe(":0\r\n");
  expect(await admin.ask("CLIENT KILL USER nobody")).toBe("-ERR No such user 'nobody'\r\n");
  expect(await admin.ask("CLIENT KILL USER shop")).toBe(":1\r\n");
  expect(await office.ask("INCR n")).toBe(":1\r\n");
});
