/**
 * TLS from an operator's view: `quipu certificates create`, a server with these certificates, and commands that trust
 * their authority.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { quipuCommand } from "quipudb/quipu-command";

const root = temporaryDirectory();
const started: ChildServer[] = [];
afterAll(() => {
  for (const server of started) server.killNow();
});

async function start(name: string, words: readonly string[], environment = {}): Promise<ChildServer> {
  const extraArguments = ["--log-level", "warn", ...words];
  const server = await ChildServer.start({ dataDirectory: path.join(root, name), extraArguments, environment });
  started.push(server);
  return server;
}

test("certificates are created and renewed; commands and a gateway can connect to a server with TLS", async () => {
  const out = path.join(root, "certificates");
  const directory = path.join(out, "n1");
  const created = await runCli(["certificates", "create", "--out", out, "n1=10.0.0.1", "client"]);
  expect(created).toMatchObject({ code: 0, stdout: `${directory}\n${path.join(out, "client")}\n` });
  expect(await runCli(["certificates", "create", "--out", out, "n1=not a host"])).toMatchObject({ code: 2 });

  const server = await start("data", ["--tls", directory]);
  const endpoint = server.httpUrl.replace("http:", "https:");
  // A second certificate of the same authority; the server continues with the first one.
  expect(await runCli(["certificates", "create", "--out", out, "n2"])).toMatchObject({ code: 0 });
  const trusting = { QUIPU_CA_FILE: path.join(out, "ca.crt") };
  const status = ["status", "--endpoint", endpoint, "--output", "json"];
  expect(JSON.parse((await runCli(status, trusting)).stdout)).toMatchObject({ ready: true });
  expect((await runCli(status)).stderr).toMatch(/not trusted: set QUIPU_CA_FILE/);
  // This command connects with the SDK.
  expect(await runCli(["lock", "job", "--endpoint", endpoint, "--", "true"], trusting)).toMatchObject({ code: 0 });
  const plain = await runCli(["status", "--endpoint", server.httpUrl]);
  expect(plain).toMatchObject({ code: 1, stderr: expect.stringMatching(/requires TLS: use https/) });

  const ports = ["--resp-port", "0", "--http-port", "0", "--log-level", "silent"];
  const gateway = spawn(quipuCommand, ["gateway", "--endpoint", endpoint, ...ports], {
    env: { ...process.env, ...trusting },
    stdio: ["ignore", "pipe", "inherit"],
  });
  onTestFinished(() => void gateway.kill("SIGKILL"));
  const [ready] = (await once(gateway.stdout, "data")) as [Buffer];
  const client = await connect(`quipu://${/RESP (\S+),/.exec(ready.toString())?.[1]}`, { discover: false });
  expect(await client.counter("through").add(3n)).toBe(3n);
  await client.close();
});
