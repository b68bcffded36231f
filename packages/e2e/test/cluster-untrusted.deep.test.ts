/**
 * Processes that do not belong to a cluster connect to its peer ports, and processes of clusters are stopped at unusual
 * moments.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect } from "node:net";
import path from "node:path";
import {
  ChildServer,
  createFirstNode,
  LocalCluster,
  type LocalNode,
} from "@quipu/connectors/local-cluster/local-cluster";
import { freePort } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";

const timeoutMs = 60_000;
const quipu = path.resolve(import.meta.dirname, "../../server/bin/quipu");

async function until<Result>(what: string, look: () => Promise<Result | undefined>): Promise<Result> {
  const endMs = performance.now() + timeoutMs;
  for (;;) {
    const found = await look();
    if (found !== undefined) return found;
    if (performance.now() > endMs) throw new Error(`waited in vain for ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

/** Waits until the server reports such a problem with another node, and returns it. */
function problemOf(server: ChildServer, pattern: RegExp): Promise<string> {
  return until(`a problem like ${pattern}`, async () => {
    const status = await fetch(`${server.httpUrl}/v1/cluster`).then(
      (response) => response.json() as Promise<{ cluster?: { nodes: { problem: string | null }[] } }>,
      () => undefined,
    );
    return status?.cluster?.nodes.map((node) => node.problem ?? "").find((each) => pattern.test(each));
  });
}

describe("unknown processes at the peer port", () => {
  const directory = temporaryDirectory();
  let cluster: LocalCluster;
  const strangers: ChildServer[] = [];

  beforeAll(async () => {
    cluster = await LocalCluster.start({ directory, nodes: 3, startTimeoutMs: 90_000 });
  }, 120_000);

  afterAll(() => {
    cluster.killNow();
    for (const stranger of strangers) stranger.killNow();
  });

  /** Connects, and waits until the connection is closed. */
  async function knock(port: number, bytes: Uint8Array): Promise<void> {
    const socket = connect({ port, host: "127.0.0.1" });
    socket.on("error", () => undefined);
    socket.resume();
    socket.write(bytes);
    await once(socket, "close");
  }

  /** Starts a process with the addresses of the cluster's nodes. Resolves when it reports that a node refuses it. */
  async function strange(name: string, dataDirectory: string, secretFile: string): Promise<string> {
    const peers = cluster.nodes.map((node) => `${node.name}=127.0.0.1:${node.peerPort}`).join(",");
    const port = String(await freePort());
    const stranger = await ChildServer.prepare({
      dataDirectory,
      startTimeoutMs: timeoutMs,
      extraArguments: [
        "--name",
        name,
        "--cluster-peers",
        peers,
        "--cluster-secret-file",
        secretFile,
        "--peer-port",
        port,
      ],
    });
    strangers.push(stranger);
    // The process never becomes ready.
    stranger.restart().catch(() => undefined);
    const problem = await problemOf(stranger, /^refused/);
    expect(await stranger.stop("SIGTERM")).toMatchObject({ code: 0 });
    return problem;
  }

  test(
    "garbage, invalid lengths, wrong secrets, a second n2 and another cluster's n3 do not disturb the cluster",
    { timeout: 180_000 },
    async () => {
      const [one, , three] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
      await knock(one.peerPort, Buffer.from("GET / HTTP/1.1\r\n\r\n"));
      await knock(one.peerPort, Buffer.from([0xff, 0xff, 0xff, 0x7f, 1, 0, 0]));
      const otherSecret = path.join(directory, "other-secret");
      writeFileSync(otherSecret, "another secret, as long as it must be", { mode: 0o600 });
      expect(await strange("n2", path.join(directory, "liar"), otherSecret)).toContain("wrong cluster secret");
      expect(await strange("n2", path.join(directory, "second"), cluster.secretFile)).toContain(
        "another process is running as n2",
      );
      await three.server.stop("SIGTERM");
      await createFirstNode(path.join(directory, "foreign"));
      // A node only dials the nodes of its own cluster, so this one must be where the others look for n3.
      const foreign = await ChildServer.start({
        dataDirectory: path.join(directory, "foreign"),
        extraArguments: [
          "--name",
          "n3",
          "--cluster-peers",
          `n3=127.0.0.1:${three.peerPort}`,
          "--cluster-secret-file",
          cluster.secretFile,
        ],
      });
      strangers.push(foreign);
      await problemOf(one.server, /^refused.* belongs to cluster [0-9a-f]{12}/);
      await foreign.stop("SIGTERM");
      await three.server.restart();
      const connection = await RawConnection.open(three.server.respPort);
      expect(await connection.ask("INCR", "unharmed")).toBe(1);
      connection.close();
      const { stderr } = await one.server.stop("SIGTERM");
      const refusals = stderr.split("\n").filter((line) => line.includes("rejected a node"));
      expect(refusals.filter((line) => line.includes("127.0.0.1")).length).toBe(refusals.length);
      for (const reason of ["unknown kind", "limit", "wrong cluster secret", "another process is running as n2"]) {
        expect(
          refusals.some((line) => line.includes(reason)),
          `${reason} in:\n${refusals.join("\n")}`,
        ).toBe(true);
      }
    },
  );
});

describe("stopping", () => {
  const directory = temporaryDirectory();

  test("a node that waits for its cluster stops gracefully", { timeout: 120_000 }, async () => {
    const secretFile = path.join(directory, "secret");
    writeFileSync(secretFile, "a secret as long as it must be", { mode: 0o600 });
    const peers = `n1=127.0.0.1:${await freePort()},n2=127.0.0.1:${await freePort()},n3=127.0.0.1:${await freePort()}`;
    for (const signal of ["SIGTERM", "SIGINT"] as const) {
      const server = await ChildServer.prepare({
        dataDirectory: path.join(directory, "waiting"),
        extraArguments: ["--name", "n1", "--cluster-peers", peers, "--cluster-secret-file", secretFile],
      });
      server.restart().catch(() => undefined);
      await until("a status", async () => {
        const response = await fetch(`${server.httpUrl}/v1/cluster`).catch(() => undefined);
        return response?.ok === true ? true : undefined;
      });
      expect(await server.stop(signal)).toMatchObject({ code: 0 });
    }
  });

  test("quipu dev stops its nodes when it stops, and names a port that is in use", { timeout: 180_000 }, async () => {
    const respPort = await freePort();
    const words = ["dev", "--nodes", "3", "--resp-port", `${respPort}`];
    const start = () => spawn(quipu, words, { stdio: ["ignore", "pipe", "pipe"] });
    const dev = start();
    onTestFinished(() => void dev.kill("SIGINT"));
    let output = "";
    for (const stream of [dev.stdout, dev.stderr]) stream.on("data", (chunk: Buffer) => (output += chunk.toString()));
    await until("three nodes", () => Promise.resolve(output.includes("3 nodes are ready") ? true : undefined));
    // The other ports follow the Redis port.
    expect((await fetch(`http://127.0.0.1:${respPort + 1}/readyz`)).status).toBe(200);
    const second = start();
    let complaint = "";
    second.stderr.on("data", (chunk: Buffer) => (complaint += chunk.toString()));
    const [secondCode] = (await once(second, "close")) as [number];
    expect(secondCode).toBe(1);
    expect(complaint).toMatch(/port \d+ .* is in use.*PORT_IN_USE/);
    dev.kill("SIGINT");
    const [code] = (await once(dev, "close")) as [number];
    expect(code).toBe(0);
    for (let index = 0; index < 3; index++) {
      await expect(RawConnection.open(respPort + index * 10)).rejects.toThrow("ECONNREFUSED");
    }
  });
});
