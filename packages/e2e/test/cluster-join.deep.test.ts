/**
 * Clusters of real processes that grow by `--join`: from one node to five while clients write, without a list of nodes
 * anywhere. A node that does not fit is refused with one clear line, and the cluster stays as it was.
 */
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import path from "node:path";
import type { ClusterPeerStatus } from "@quipu/cluster";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePorts } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { askCluster, fetchStatus } from "quipudb/admin/endpoint";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 90_000;
const running: ChildServer[] = [];
afterEach(() => {
  for (const server of running.splice(0)) server.killNow();
});

class Machines {
  readonly #root = temporaryDirectory();
  readonly secret: string;

  constructor() {
    this.secret = this.newSecret();
  }

  newSecret(): string {
    const file = path.join(this.#root, `secret-${randomBytes(4).toString("hex")}`);
    writeFileSync(file, randomBytes(32).toString("hex"), { mode: 0o600 });
    return file;
  }

  /** Its peer port is in `arguments`, and is the same at each start. */
  async prepare(directory: string, ...words: readonly string[]): Promise<Machine> {
    const [peerPort] = (await freePorts(1)) as [number];
    const server = await ChildServer.prepare({
      dataDirectory: path.join(this.#root, directory),
      startTimeoutMs,
      extraArguments: ["--peer-port", String(peerPort), ...words],
    });
    running.push(server);
    return { server, address: `127.0.0.1:${peerPort}` };
  }

  async startFirst(directory: string): Promise<Machine> {
    const machine = await this.prepare(directory, "--cluster-secret-file", this.secret);
    await Promise.all([machine.server.restart(), init(machine)]);
    return machine;
  }

  async start(directory: string, ...words: readonly string[]): Promise<Machine> {
    const machine = await this.prepare(directory, "--cluster-secret-file", this.secret, ...words);
    await machine.server.restart();
    return machine;
  }
}

interface Machine {
  readonly server: ChildServer;
  readonly address: string;
}

async function init({ server }: Machine): Promise<void> {
  await until(async () => (await fetchStatus(server.httpUrl, {})).cluster?.waitingFor?.includes("init") === true);
  await askCluster(server.httpUrl, { type: "init" }, {});
}

async function nodesSeenBy({ server }: Machine): Promise<readonly ClusterPeerStatus[]> {
  return (await fetchStatus(server.httpUrl, {})).cluster?.nodes ?? [];
}

async function until(holds: () => Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + startTimeoutMs; !(await holds().catch(() => false));) {
    if (performance.now() > endMs) throw new Error("not in time");
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

/** Counts on its own key through one node, one command after another, until it is stopped. */
class Writer {
  acknowledged = 0;
  #isStopped = false;
  readonly #working: Promise<void>;

  constructor(port: number, key: string) {
    this.#working = this.#work(port, key);
  }

  async #work(port: number, key: string): Promise<void> {
    const connection = await RawConnection.open(port);
    while (!this.#isStopped) {
      const reply = await connection.ask("INCR", key);
      this.acknowledged += 1;
      if (reply !== this.acknowledged) throw new Error(`${key}: ${JSON.stringify(reply)} after ${this.acknowledged}`);
    }
    connection.close();
  }

  async stop(): Promise<number> {
    this.#isStopped = true;
    await this.#working;
    return this.acknowledged;
  }
}

test("a server grows to five nodes while clients write, and each count is exact", { timeout: 400_000 }, async () => {
  const machines = new Machines();
  const one = await machines.startFirst("1");
  const writers = [0, 1, 2].map((index) => new Writer(one.server.respPort, `key${index}`));
  const two = await machines.start("2", "--join", one.address, "--label", "zone=b");
  // One copy votes; the second follows.
  const memberships = async (): Promise<string> => (await nodesSeenBy(one)).map(({ membership }) => membership).join();
  await until(async () => (await memberships()) === "voter,learner");
  writers.push(new Writer(two.server.respPort, "key3"));
  // Two at once, through different nodes.
  const more = await Promise.all([
    machines.start("3", "--join", two.address),
    machines.start("4", "--join", one.address),
  ]);
  const five = await machines.start("5", "--join", more[0].address, "--name", "last");
  await until(async () => (await memberships()) === "voter,voter,voter,voter,voter");
  writers.push(new Writer(five.server.respPort, "key4"));
  await new Promise((resolve) => setTimeout(resolve, 1_000));
  const counts = await Promise.all(writers.map((writer) => writer.stop()));
  expect(Math.min(...counts)).toBeGreaterThan(0);
  const all = [one, two, ...more, five];
  for (const { server } of all) {
    const found = await Promise.all(
      counts.map((_, index) => RawConnection.askOnce(server.respPort, "GET", `key${index}`)),
    );
    expect(found).toEqual(counts.map(String));
  }
  expect((await nodesSeenBy(five)).map(({ name }) => name)).toEqual(["n1", "n2", "n3", "n4", "last"]);

  // Each start finds the others by what is in its directory: also if none of them runs, and without --join.
  await Promise.all(all.map(({ server }) => server.stop("SIGKILL")));
  const others = all.filter((machine) => machine !== two);
  const [again] = await Promise.all([machines.start("2"), ...others.map(({ server }) => server.restart())]);
  expect(await RawConnection.askOnce(again.server.respPort, "GET", "key0")).toBe(String(counts[0]));
  // It has another port now, and no --label. The cluster writes down the port, and keeps the label.
  const second = async (): Promise<ClusterPeerStatus | undefined> => (await nodesSeenBy(five))[1];
  await until(async () => (await second())?.address?.split(":")[1] === again.address.split(":")[1]);
  expect((await second())?.labels).toEqual(["zone=b"]);
});

test("what does not fit is refused in one line, and the cluster stays as it was", { timeout: 400_000 }, async () => {
  const machines = new Machines();
  const one = await machines.startFirst("1");
  const alone = await machines.startFirst("alone");
  expect(await RawConnection.askOnce(alone.server.respPort, "INCR", "a")).toBe(1);
  await alone.server.stop("SIGTERM");
  const refusal = async (directory: string, ...words: readonly string[]): Promise<string> => {
    const { server } = await machines.prepare(directory, ...words);
    return await server.restart().then(
      () => "it started",
      (error: unknown) => String(error),
    );
  };
  const secret = ["--cluster-secret-file", machines.secret];
  const join = ["--join", one.address];
  expect(await refusal("2", "--cluster-secret-file", machines.newSecret(), ...join)).toContain("wrong cluster secret");
  expect(await refusal("alone", ...secret, ...join)).toContain("both contain data");
  expect(await refusal("3", ...secret, ...join, "--name", "n1")).toContain("a node named n1 is already running at");
  expect(await refusal("4", ...secret, ...join, "--advertise", "127.0.0.1:9")).toContain(
    "n1 cannot reach this node at",
  );
  expect(await refusal("5", ...secret, ...join, "--shards", "4")).toContain("--shards applies only to a new cluster");
  expect(await nodesSeenBy(one)).toHaveLength(1);
  expect(await RawConnection.askOnce(one.server.respPort, "INCR", "a")).toBe(1);
});

test("a node waits for the one that it joins, and a lost disk gets its name back", { timeout: 400_000 }, async () => {
  const machines = new Machines();
  const one = await machines.prepare("1", "--cluster-secret-file", machines.secret);
  const two = await machines.prepare("2", "--cluster-secret-file", machines.secret, "--join", one.address);
  const starting = two.server.restart();
  await until(async () => {
    const { waitingFor } = (await fetchStatus(two.server.httpUrl, {})).cluster ?? {};
    return waitingFor?.includes(`${one.address} (connect ECONNREFUSED`) === true;
  });
  await Promise.all([one.server.restart(), init(one)]);
  await starting;
  expect((await nodesSeenBy(one)).map(({ name }) => name)).toEqual(["n1", "n2"]);
  await two.server.stop("SIGKILL");
  const again = await ChildServer.prepare({
    dataDirectory: temporaryDirectory(),
    startTimeoutMs,
    extraArguments: [
      "--peer-port",
      two.address.split(":")[1] as string,
      "--cluster-secret-file",
      machines.secret,
      "--join",
      one.address,
    ],
  });
  running.push(again);
  await again.restart();
  const ready = async (): Promise<string> =>
    (await nodesSeenBy(one)).map(({ name, isReady }) => `${name} ${isReady}`).join();
  await until(async () => (await ready()) === "n1 true,n2 true");
  // On a new machine, with its old name: as soon as the former one counts as failed.
  await again.stop("SIGKILL");
  const moved = await machines.prepare(
    "moved",
    "--cluster-secret-file",
    machines.secret,
    "--join",
    one.address,
    "--name",
    "n2",
  );
  await until(async () => {
    await moved.server.restart();
    return true;
  });
  expect((await nodesSeenBy(one)).map(({ name, address }) => `${name} ${address?.split(":")[1] ?? ""}`)).toEqual([
    `n1 ${one.address.split(":")[1] ?? ""}`,
    `n2 ${moved.address.split(":")[1] ?? ""}`,
  ]);
});
