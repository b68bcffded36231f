/** The connection to a datastore: where its login goes, and the errors that callers get. */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { externalEngineSettings } from "@quipu/log";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import { defaultReplicaLimits } from "@quipu/shard";
import { expect, onTestFinished, test } from "vitest";
import { datastoreSettings, parseDatastoreUrl } from "../src/config/datastore-url.ts";
import { connectDatastore } from "../src/engines/connect-datastore.ts";

/** Reads a register in the datastore at `url`. */
async function readFrom(url: string): Promise<unknown> {
  const settings = datastoreSettings(parseDatastoreUrl(url, "--datastore"));
  const service = await connectDatastore({ settings, clock: new NodeClock(), log: silentLog });
  onTestFinished(() => service.close());
  return await service.registers.get("cluster");
}

test("the user and the password in the URL are sent to its etcd", async () => {
  const received: string[] = [];
  const server = createServer((request, response) => {
    request.on("data", (chunk: Buffer) => received.push(chunk.toString()));
    request.on("end", () => response.writeHead(400).end("{}"));
  });
  await new Promise<void>((resolve) => void server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => void server.close());
  await readFrom(`etcd://quipu:hidden@127.0.0.1:${(server.address() as AddressInfo).port}`).catch(() => undefined);
  expect(JSON.parse(received[0] ?? "")).toEqual({ name: "quipu", password: "hidden" });
});

test("if no server answers, the error has its address, and not the password", async () => {
  const error = await readFrom("etcd://quipu:hidden@127.0.0.1:1").catch((cause: unknown) => cause);
  expect(error).toMatchObject({ code: "NOQUORUM", message: expect.stringContaining("127.0.0.1:1") as unknown });
  expect(String(error)).not.toContain("hidden");
});

test("callers get the datastore's own error before a timeout", () => {
  expect(externalEngineSettings.deadlineMs).toBeLessThan(defaultReplicaLimits.requestDeadlineMs - 1000);
});
