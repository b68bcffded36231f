/** Secrets appear nowhere: not in the log, at any level, nor in what a server tells about itself. */
import { LineOutput } from "@quipu/platform/process/line-output";
import { createLog } from "@quipu/platform/process/log";
import { expect, test } from "vitest";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";

const wrongToken = "a-token-that-is-not-valid";

test("no log line, statistic or document of a server contains a token", async () => {
  const lines: string[] = [];
  const record = (bytes: Uint8Array): number => {
    lines.push(new TextDecoder().decode(bytes));
    return bytes.length;
  };
  const server = await openSecured({}, createLog("trace", new LineOutput({ write: record })));
  const token = await server.add("shop", { write: ["stock:"] });
  const admin = await server.client(adminSecret);
  await admin("CONFIG", "SET", "slowlog-log-slower-than", "0");
  const shop = await server.client(token, "shop");
  await shop("INCR", "stock:a");
  // Mistakes that users make: a secret where the server does not expect it.
  for (const words of [
    ["AUTH", "shop", wrongToken],
    ["AUTH", "shop", token, "more"],
    ["HELLO", "3", "AUTH", "shop", wrongToken],
    ["HELLO", "9", "AUTH", "shop", token],
    ["CONFIG", "SET", "requirepass", token],
    ["Q.ONCE", "order", "AUTH", token],
    ["ACL", "SETUSER", "shop", `>${token}`],
  ]) {
    expect(await shop(...words), words.join(" ")).toMatch(/^-/);
  }
  await server.ask(wrongToken, "GET", "/v1/counters/stock:a");
  await server.ask(token, "GET", "/v1/users");
  const told = [
    await admin("SLOWLOG", "GET", "1000"),
    await admin("CLIENT", "LIST"),
    await admin("CONFIG", "GET", "*"),
    await admin("INFO", "everything"),
    await admin("ACL", "LIST"),
  ];
  for (const path of ["/v1/cluster", "/v1/users", "/metrics", "/readyz", "/openapi.json"]) {
    const [status, answer] = await server.ask(adminSecret, "GET", path);
    expect(status, path).toBe(200);
    told.push(answer);
  }
  await server.stop();
  expect(lines.length, "the log has lines").toBeGreaterThan(0);
  const everything = JSON.stringify([lines, told]);
  expect(everything).toContain("slowlog");
  for (const secret of [adminSecret, token, wrongToken]) expect(everything.includes(secret), secret).toBe(false);
});
