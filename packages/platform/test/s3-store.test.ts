/** S3-compatible stores that do not answer, cut downloads, are full, or have Object Lock. */
import { createHash } from "node:crypto";
import { createServer, type RequestListener } from "node:http";
import { expect, onTestFinished, test, vi } from "vitest";
import { S3Store } from "../src/blobs/s3-store.ts";

async function storeThat(answer: RequestListener, silenceMsMax = 30_000): Promise<S3Store> {
  const server = createServer(answer);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as { readonly port: number };
  const own = { AWS_ENDPOINT_URL: `http://127.0.0.1:${port}`, AWS_ACCESS_KEY_ID: "a", AWS_SECRET_ACCESS_KEY: "b" };
  for (const [name, value] of Object.entries(own)) vi.stubEnv(name, value);
  onTestFinished(async () => {
    vi.unstubAllEnvs();
    server.closeAllConnections();
    await new Promise((resolve) => server.close(resolve));
  });
  return new S3Store({ bucket: "shop", prefix: "", silenceMsMax }, process.env);
}

test("a request without an answer fails, so that the next one has a chance", async () => {
  let requests = 0;
  const store = await storeThat(() => requests++, 100);
  await expect(store.put("log/1", Buffer.from("x"))).rejects.toMatchObject({ code: "CONNECTION_LOST" });
  expect(requests).toBeGreaterThan(1);
});

test("an upload has the checksum that a bucket with Object Lock asks for", async () => {
  let checksum: unknown;
  const store = await storeThat((request, answer) => {
    checksum = request.headers["content-md5"];
    answer.end();
  });
  await store.put("log/1", Buffer.from("x"));
  expect(checksum).toBe(createHash("md5").update("x").digest("base64"));
});

test.each(["is cut", "stalls"])("a download that %s once is repeated", async (fault) => {
  let requests = 0;
  const store = await storeThat(
    (_, answer) => {
      answer.writeHead(200, { "content-length": 4 });
      if (++requests > 1) answer.end("abcd");
      else answer.write("ab", () => fault === "is cut" && answer.socket?.end());
    },
    fault === "stalls" ? 300 : undefined,
  );
  expect(Buffer.from((await store.get("log/1")) ?? []).toString()).toBe("abcd");
});

test("a bucket whose quota is used up is a full disk, so that a schedule makes room", async () => {
  const store = await storeThat((_, answer) => answer.writeHead(403).end("<Error><Code>QuotaExceeded</Code></Error>"));
  await expect(store.put("log/1", Buffer.from("x"))).rejects.toMatchObject({ code: "DISK_FULL" });
});
