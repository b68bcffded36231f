/** The systemd units start a cluster. Tests cannot run systemd, so a script applies the seccomp filters of a unit. */
import { spawnSync } from "node:child_process";
import { symlinkSync } from "node:fs";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePorts } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { fetchStatus } from "quipudb/admin/endpoint";
import { expect, onTestFinished, test } from "vitest";
import { quipuCommand } from "quipudb/quipu-command";

const units = ["quipu.service", "quipu@.service"];
const lacksTools = ["python3", "systemd-analyze"].some((tool) => spawnSync(tool, ["--version"]).status !== 0);

async function prepare(unit: string, port: number, all: readonly number[]): Promise<ChildServer> {
  // With DynamicUser, the state directory is a symbolic link.
  const dataDirectory = path.join(temporaryDirectory(), "quipu");
  symlinkSync(temporaryDirectory(), dataDirectory);
  const sandbox = ["systemd-sandbox.py", `../../../deploy/systemd/${unit}`];
  const server = await ChildServer.prepare({
    dataDirectory,
    startTimeoutMs: 90_000,
    program: ["python3", ...sandbox.map((file) => path.resolve(import.meta.dirname, file)), quipuCommand],
    environment: {
      QUIPU_CLUSTER_SECRET: "a secret of more than sixteen bytes",
      QUIPU_ADMIN_SECRET: "the-token-of-the-admin",
      QUIPU_JOIN: all.map((each) => `127.0.0.1:${each}`).join(),
      QUIPU_PEER_PORT: String(port),
    },
  });
  onTestFinished(() => server.killNow());
  return server;
}

test.skipIf(lacksTools)("nodes under both units form a cluster, and stop in order", { timeout: 120_000 }, async () => {
  const ports = await freePorts(units.length);
  const servers = await Promise.all(units.map((unit, at) => prepare(unit, ports[at] ?? 0, ports)));
  const [first, second] = servers as [ChildServer, ChildServer];
  const env = { ...process.env, QUIPU_TOKEN: "the-token-of-the-admin", QUIPU_ENDPOINT: first.httpUrl };
  const init = async (): Promise<void> => {
    for (const { httpUrl } of servers) {
      const waitingFor = async (): Promise<unknown> => (await fetchStatus(httpUrl, env)).cluster?.waitingFor;
      await expect.poll(waitingFor, { timeout: 60_000 }).toContain("quipu cluster init");
    }
    expect(spawnSync(quipuCommand, ["cluster", "init"], { env, encoding: "utf8" })).toMatchObject({
      status: 0,
      stderr: "",
    });
  };
  await Promise.all([init(), ...servers.map((server) => server.restart())]);
  const connection = await RawConnection.open(second.respPort);
  await connection.ask("AUTH", env.QUIPU_TOKEN);
  expect(await connection.ask("INCR", "a")).toBe(1);
  connection.close();
  for (const server of [second, first]) expect(await server.stop("SIGTERM")).toMatchObject({ code: 0 });
});
