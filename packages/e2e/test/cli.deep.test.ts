/** The built command line, end to end: real processes, real signals, real files. */
import { once } from "node:events";
import { connect as connectSocket, type Socket } from "node:net";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

const root = temporaryDirectory();
const started: ChildServer[] = [];

async function start(name: string, environment: Record<string, string> = {}): Promise<ChildServer> {
  const extraArguments = ["--log-level", "warn"];
  const server = await ChildServer.start({ dataDirectory: path.join(root, name), extraArguments, environment });
  started.push(server);
  return server;
}

afterAll(() => {
  for (const server of started) server.killNow();
});

async function openSocket(server: ChildServer): Promise<Socket> {
  const socket = connectSocket(server.respPort, "127.0.0.1");
  // The process will be killed in the middle of its work.
  socket.on("error", () => {});
  await once(socket, "connect");
  return socket;
}

function canConnect(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connectSocket(port, "127.0.0.1");
    socket.once("connect", () => {
      socket.destroy();
      resolve(true);
    });
    socket.once("error", () => resolve(false));
  });
}

async function valueOf(server: ChildServer, key: string): Promise<bigint> {
  const client = await connect(server.url);
  try {
    return await client.counter(key).get();
  } finally {
    await client.close();
  }
}

test("an older Node.js gets one line with the required version, before anything else is loaded", async () => {
  const pretend = 'Object.defineProperty(process, "versions", { value: { ...process.versions, node: "18.20.8" } })';
  const options = `--import data:text/javascript,${encodeURIComponent(pretend)}`;
  const result = await runCli(["start", "--data", path.join(root, "old")], { NODE_OPTIONS: options });
  expect(result).toMatchObject({ code: 1, stdout: "" });
  expect(result.stderr).toMatch(/^quipu: quipu requires Node\.js 20\.19 or newer, but this is 18\.20\.8: [^\n]*\n$/);
});

test("the version goes to standard output; an invalid flag is reported on standard error with exit code 2", async () => {
  expect(await runCli(["--version"])).toMatchObject({ code: 0, stdout: expect.stringMatching(/^\d+\.\d+\.\d+\n$/) });
  const wrong = await runCli(["start", "--dta", "x"]);
  expect(wrong).toMatchObject({ code: 2, stdout: "", stderr: expect.stringContaining("Did you mean --data?") });
});

describe("quipu start", () => {
  test("exits if its port is in use, also as a child process whose parent waits for its end", async () => {
    const first = await start("first");
    const extraArguments = ["--log-level", "warn"];
    const second = { dataDirectory: path.join(root, "second"), respPort: first.respPort, extraArguments };
    await expect(ChildServer.start(second)).rejects.toThrow(/exited with code 1[^]*PORT_IN_USE/);
    await first.stop("SIGKILL");
  });

  test.each(["SIGTERM", "SIGINT"] as const)("%s loses nothing and exits with 0", async (signal) => {
    const server = await start(`stop-${signal}`);
    const client = await connect(server.url);
    await Promise.all(Array.from({ length: 300 }, () => client.counter("kept").add(1)));
    await client.close();
    const exit = await server.stop(signal);
    expect(exit).toMatchObject({ code: 0, signal: null });
    await server.restart();
    expect(await valueOf(server, "kept")).toBe(300n);
    await server.stop("SIGKILL");
  });

  test("a second signal ends the process at once and loses nothing acknowledged", async () => {
    const server = await start("impatient");
    const client = await connect(server.url);
    await client.counter("kept").add(7);
    await client.close();
    // An incomplete request delays the first, graceful stop for seconds.
    const socket = connectSocket(Number(new URL(server.httpUrl).port), "127.0.0.1");
    socket.on("error", () => {});
    await once(socket, "connect");
    socket.write("GET /healthz HTTP/1.1\r\nHost: x\r\n\r\nGET /v1/cluster HTTP/1.1\r\nHost: x\r\n");
    await once(socket, "data");
    const exit = server.stop("SIGTERM");
    // The first signal closes the listeners, so when they are closed, the stop has begun.
    await expect.poll(() => canConnect(server.respPort), { timeout: 10_000, interval: 20 }).toBe(false);
    expect(await Promise.race([exit, server.stop("SIGTERM")])).toMatchObject({ code: 143 });
    await server.restart();
    expect(await valueOf(server, "kept")).toBe(7n);
    await server.stop("SIGKILL");
  });

  test("kill -9 under load keeps every acknowledged increment, and the directory can be opened again", async () => {
    const server = await start("killed");
    const socket = await openSocket(server);
    const batch = "*2\r\n$4\r\nINCR\r\n$4\r\nkept\r\n".repeat(50);
    let acknowledged = 0;
    let sent = 0;
    const enough = new Promise<void>((resolve) => {
      socket.on("data", (chunk) => {
        for (const byte of chunk) if (byte === 10) acknowledged += 1;
        if (acknowledged >= 2000) resolve();
        sent += 50;
        socket.write(batch);
      });
    });
    socket.write(batch);
    sent += 50;
    await enough;
    // Do not use events.once: it rejects on the ECONNRESET that a kill may cause.
    const closed = new Promise((resolve) => socket.once("close", resolve));
    await server.stop("SIGKILL");
    // Replies that were in transit still count as acknowledged.
    await closed;
    await server.restart();
    const value = Number(await valueOf(server, "kept"));
    expect(acknowledged).toBeGreaterThanOrEqual(2000);
    expect(value).toBeGreaterThanOrEqual(acknowledged);
    expect(value).toBeLessThanOrEqual(sent);
    await server.stop("SIGKILL");
  });

  test("a second start on the same data is refused and names the first process, which continues", async () => {
    const server = await start("held");
    const second = await runCli(["start", "--data", path.join(root, "held"), "--resp-port", "0", "--http-port", "0"]);
    expect(second.code).toBe(1);
    expect(second.stderr).toContain(`process ${server.pid}`);
    expect(second.stderr).toContain("DATA_DIRECTORY_IN_USE");
    expect(await valueOf(server, "x")).toBe(0n);
    await server.stop("SIGKILL");
    // A stale `lock` file does not prevent a start, and its process is not named.
    await server.restart();
    await server.stop("SIGTERM");
  });

  test("the error for a port in use names the port and tells how to find the process", async () => {
    const server = await start("ports");
    const port = String(server.respPort);
    const resp = await runCli(["start", "--data", path.join(root, "other"), "--resp-port", port, "--http-port", "0"]);
    expect(resp).toMatchObject({ code: 1, stderr: expect.stringMatching(/port \d+.*PORT_IN_USE/s) });
    expect(resp.stderr).toContain(port);
    const http = await runCli(["start", "--data", path.join(root, "other"), "--http-port", port, "--resp-port", "0"]);
    expect(http.stderr).toContain(`ss -ltnp "sport = :${port}"`);
    expect(http.stderr).toContain("--http-port");
    await server.stop("SIGTERM");
  });
});

describe("client commands", () => {
  const token = "0123456789abcdef0123456789abcdef";
  let server: ChildServer;

  beforeAll(async () => {
    server = await start("clients", { QUIPU_ADMIN_SECRET: token });
  });

  const withToken = (args: readonly string[]): ReturnType<typeof runCli> =>
    runCli([...args, "--endpoint", server.httpUrl], { QUIPU_TOKEN: token });

  test("quipu status prints a table or JSON", async () => {
    const table = await withToken(["status"]);
    expect(table).toMatchObject({ code: 0, stderr: "" });
    expect(table.stdout).toMatch(/^state +ready$/m);
    expect(table.stdout).toMatch(new RegExp(`^RESP +127\\.0\\.0\\.1:${server.respPort}$`, "m"));
    const json = JSON.parse((await withToken(["status", "--output", "json"])).stdout) as Record<string, unknown>;
    expect(json).toMatchObject({ ready: true, endpoints: { resp: { port: server.respPort } } });
  });

  test("without the required token, a command prints a hint and exits with code 1", async () => {
    const result = await runCli(["status", "--endpoint", server.httpUrl]);
    expect(result).toMatchObject({ code: 1, stderr: expect.stringContaining("QUIPU_TOKEN") });
  });

  test("a quipu:// endpoint is used directly", async () => {
    const endpoint = `quipu://:${token}@127.0.0.1:${server.respPort}`;
    expect(await runCli(["lock", "job", "--endpoint", endpoint, "--", "true"])).toMatchObject({ code: 0, stderr: "" });
  });
});
