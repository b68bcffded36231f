/** `quipu backup verify` leaves no temporary files. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { add, WrittenCluster } from "@quipu/testkit/fixtures/written-cluster";
import { beforeAll, expect, onTestFinished, test } from "vitest";

const [from, temporary] = [temporaryDirectory(), temporaryDirectory()];
const workspaces = (): readonly string[] => readdirSync(temporary).filter((name) => /^quipu-\w{6}\b/.test(name));
let id = "";

beforeAll(async () => {
  const cluster = new WrittenCluster(from);
  cluster.apply(0, add("visits", 1));
  id = await cluster.backUp();
  await cluster.archive(1, add("later", 1));
});

test("a verification applies the archive, and removes its files", async () => {
  const words = ["backup", "verify", "--from", from];
  expect((await runCli(words, { TMPDIR: temporary })).stdout).toContain("2 keys in 1 shard.");
  expect(workspaces()).toEqual([]);
});

test("Ctrl-C removes the files of a trial restore", async () => {
  // A bucket that sends the manifest, but never a part.
  const bucket = createServer(({ url = "" }, response) => {
    if (url.includes("/parts/")) bucket.emit("stalled");
    else response.end(readFileSync(path.join(from, "backups", id)));
  }).listen(0, "127.0.0.1");
  onTestFinished(() => void bucket.close());
  await once(bucket, "listening");
  const env = {
    ...process.env,
    TMPDIR: temporary,
    AWS_ENDPOINT_URL: `http://127.0.0.1:${(bucket.address() as AddressInfo).port}`,
    AWS_ACCESS_KEY_ID: "id",
    AWS_SECRET_ACCESS_KEY: "secret",
  };
  const program = path.resolve(import.meta.dirname, "../../server/bin/quipu");
  const child = spawn(program, ["backup", "verify", "--from", "s3://bucket/shop", id], { env });
  onTestFinished(() => void child.kill("SIGKILL"));
  const exited = once(child, "exit");
  await Promise.race([once(bucket, "stalled"), exited]);
  expect(workspaces()).toHaveLength(1);
  child.kill("SIGINT");
  expect(await exited).toEqual([130, null]);
  expect(workspaces()).toEqual([]);
});
