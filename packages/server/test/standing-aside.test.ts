/** A sick or full node may not learn of revoked tokens, so it answers only what monitoring needs. */
import { QuipuError } from "@quipu/core";
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { expect, test, vi } from "vitest";

const full = new QuipuError("NOT_READY", "this node's disk is full; use another node");

test("over HTTP, it refuses operators until it is back", async () => {
  let refusal: QuipuError | undefined = full;
  const operate = vi.fn<() => Promise<{ text: string }>>(() => Promise.resolve({ text: "done" }));
  const { replica } = await openTestServer();
  const http = await testApplication(replica, undefined, undefined, { operate, aside: () => refusal });
  afterTest(() => http.application.close());
  const remove = () => http.send("POST", "/v1/cluster/requests", { type: "remove", name: "n2" });
  for (const reply of [await remove(), await http.send("GET", "/v1/users")])
    expect(reply).toMatchObject({ status: 503, body: { detail: full.message } });
  expect(operate).not.toHaveBeenCalled();
  for (const url of ["/healthz", "/metrics", "/v1/cluster"])
    expect((await http.application.inject({ url })).body).not.toContain(full.message);
  refusal = undefined;
  expect((await remove()).status).toBe(200);
});

test("over RESP, it refuses stale reads and the commands of admins until it is back", async () => {
  let refusal: QuipuError | undefined;
  const { client } = await openTestServer({ aside: () => refusal });
  const raw = await client();
  await raw.ask("INCRBY a 7");
  expect(await raw.ask("Q.READMODE stale")).toContain("OK");
  refusal = full;
  for (const command of ["GET a", "CONFIG RESETSTAT", "SUBSCRIBE news"])
    expect(await raw.ask(command)).toContain(full.message);
  expect(await raw.ask("PING")).toContain("PONG");
  expect(await raw.ask("INFO server")).toContain("# Server");
  refusal = undefined;
  expect(await raw.ask("GET a")).toContain("7");
});

test("a client that waits for a lock is sent away in time to keep its place", async () => {
  let refusal: QuipuError | undefined;
  const { client } = await openTestServer({ aside: () => refusal });
  const [holder, waiter] = [await client(), await client()];
  await holder.ask("Q.LOCK job 30000");
  const waited = waiter.ask("Q.LOCK job 30000 WAIT 3000");
  await until(async () => (await holder.ask("Q.LOCKS")).includes("waiting"));
  refusal = full;
  expect(await waited).toMatch(/^-INDOUBT .* token 2 .*use another node/);
  refusal = undefined;
  expect(await holder.ask("Q.LOCKS")).toContain("waiting");
});
