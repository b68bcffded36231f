/** The systemd units start a cluster. Tests cannot run systemd, so a script applies the seccomp filters of a unit. */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { readdirSync, symlinkSync } from "node:fs";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePorts } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { fetchStatus } from "quipudb/admin/endpoint";
import { expect, onTestFinished, test, vi } from "vitest";
import { quipuCommand } from "quipudb/quipu-command";
import { directiveOf, unitPath, units } from "./systemd-unit.ts";

const sandbox = path.join(import.meta.dirname, "systemd-sandbox.py");
const clusterSecret = "a secret of more than sixteen bytes";
const lacksTools = ["python3", "systemd-analyze"].some((tool) => spawnSync(tool, ["--version"]).status !== 0);

async function prepare(unit: string, port: number, all: readonly number[]): Promise<ChildServer> {
  // With DynamicUser, the state directory is a symbolic link.
  const dataDirectory = path.join(temporaryDirectory(), "quipu");
  symlinkSync(temporaryDirectory(), dataDirectory);
  const server = await ChildServer.prepare({
    dataDirectory,
    startTimeoutMs: 90_000,
    program: ["python3", sandbox, unitPath(unit), quipuCommand],
    environment: {
      QUIPU_CLUSTER_SECRET: clusterSecret,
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

test.skipIf(lacksTools).each(units)("the command line and the variables of %s start a server", async (unit) => {
  const [resp = 0, http, peer, cluster] = await freePorts(4);
  const stateRoot = temporaryDirectory();
  const wordsOf = (directive: string): string[] =>
    directiveOf(unit, directive)
      .replaceAll("%i", `${resp}`)
      .replaceAll("%H", "host")
      .replaceAll("/var/lib", stateRoot)
      .split(" ");
  const ofCluster = { QUIPU_CLUSTER_SECRET: clusterSecret, QUIPU_JOIN: `127.0.0.1:${peer}`, QUIPU_PEER_PORT: peer };
  const env = {
    PATH: [path.dirname(quipuCommand), process.env["PATH"]].join(path.delimiter),
    ...Object.fromEntries(wordsOf("Environment").map((each) => each.split(/=(.*)/))),
    // As from quipu.env. An instance of the template is always a cluster node, and its name is its Redis port.
    ...(unit.includes("@") ? ofCluster : { QUIPU_RESP_PORT: resp }),
    QUIPU_HTTP_PORT: http,
    QUIPU_CLUSTER_PORT: cluster,
  };
  const words = [sandbox, unitPath(unit), ...wordsOf("ExecStart")];
  const server = spawn("python3", words, { env, cwd: temporaryDirectory(), stdio: ["ignore", "ignore", "pipe"] });
  onTestFinished(() => void server.kill("SIGKILL"));
  let log = "";
  server.stderr.on("data", (chunk) => (log += chunk));
  const exit = once(server, "close");
  const portOf = async () => (await fetchStatus(`http://127.0.0.1:${http}`, {})).endpoints.resp.port;
  const answer = vi.waitFor(async () => (server.exitCode === null ? await portOf() : log), 60_000);
  expect(await answer).toBe(resp);
  // The unit may write nowhere else.
  expect(readdirSync(stateRoot)).toEqual(wordsOf("StateDirectory"));
  server.kill("SIGTERM");
  expect(await exit).toEqual([0, null]);
});
