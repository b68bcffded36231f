/** The command `quipu user`, as a process. */
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { expect, test } from "vitest";

test("quipu user sets limits, shows the usage, and ends sessions", async () => {
  const server = await openSecured();
  await (
    await server.client(await server.add("shop", { write: ["s:"] }))
  )("MSET", "s:1", "1", "s:2", "1");
  const user = async (...words: readonly string[]): Promise<string> => {
    const endpoint = `http://127.0.0.1:${server.httpPort}`;
    const { code, stdout, stderr } = await runCli(["user", ...words, "--endpoint", endpoint], {
      QUIPU_TOKEN: adminSecret,
    });
    return `${code} ${stdout}${stderr}`;
  };
  expect(await user("limit", "shop", "keys=2", "idempotency-keys=9")).toBe(
    "0 limits for shop: keys=2 idempotency-keys=9\n",
  );
  expect(await user("limit", "shop", "keyz=2")).toMatch(/^2 .*valid resources are keys, bytes/);
  expect(await user("usage")).toMatch(/shop +keys +2 +2 +exhausted/);
  expect(await user("kill", "shop", "--sessions")).toBe("0 shop: sessions terminated\n");
});
