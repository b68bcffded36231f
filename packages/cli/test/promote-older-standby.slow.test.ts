/** A standby of version 1 would ignore `--skip`, and `ONLYUP` numbers could repeat. */
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { expect, onTestFinished, test } from "vitest";

test("it isn't promoted with --skip", async () => {
  const methods: unknown[] = [];
  const standby = createServer((request, response) => {
    methods.push(request.method);
    response.setHeader("content-type", "application/json").end(JSON.stringify({ version: "1.0.0", text: "promoted" }));
  });
  onTestFinished(() => void standby.close());
  await once(standby.listen(0, "127.0.0.1"), "listening");
  const endpoint = `http://127.0.0.1:${(standby.address() as AddressInfo).port}`;
  const words = ["cluster", "promote-standby", "--primary-is-stopped", "--skip", "100000", "--endpoint", endpoint];
  expect((await runCli(words)).stderr).toContain("always skips 1,000");
  expect(methods).toEqual(["GET"]);
});
