/**
 * Upgrades from the packed packages of this version to a later one, in which a stored format and the meaning of a command
 * differ. Clients use this version's SDK throughout.
 */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import path from "node:path";
import { ChildServer, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { type Postgres, postgresMissing, startPostgres } from "@quipu/processes";
import { checkHistory } from "@quipu/simulator";
import { runChaos } from "@quipu/testkit/chaos/chaos";
import type { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { type Fault, faults } from "@quipu/testkit/chaos/faults";
import { Workload } from "@quipu/testkit/chaos/workload";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { untilTestEnds } from "./datastore-services.ts";
import { changedKey, commandOf, nextLevel, type PackedVersions, packVersions, sdkOf } from "./packed-versions.ts";

type Version = keyof PackedVersions;

const directory = temporaryDirectory();
const timeout = 300_000;
let versions: PackedVersions;

beforeAll(async () => {
  versions = await packVersions(directory);
}, timeout);

/** Resolves to the output of a program, after `failed: ` if its exit code is not 0. */
function run(program: string, words: readonly string[], cwd: string = directory): Promise<string> {
  return new Promise((resolve) => {
    execFile(program, words, { cwd, timeout: 60_000 }, (error, stdout, stderr) =>
      resolve(`${error === null ? "" : "failed: "}${stdout}${stderr}`.trim()),
    );
  });
}

const quipu = (version: Version, ...words: readonly string[]): Promise<string> =>
  run(commandOf(versions[version]), words);

describe("a cluster under load goes up, back, up, and finishes", { timeout }, () => {
  test("with an own log", () => upgradeCluster("own-log", undefined));

  test.skipIf(postgresMissing() !== undefined)("in PostgreSQL", async () => {
    await upgradeCluster("postgresql", await untilTestEnds(startPostgres()));
  });
});

async function upgradeCluster(name: string, datastore: Postgres | undefined): Promise<void> {
  const installed = path.join(directory, `${name}-installed`);
  mkdirSync(installed);
  const install = (node: string, version: Version): void => {
    rmSync(path.join(installed, node), { force: true });
    symlinkSync(commandOf(versions[version]), path.join(installed, node));
  };
  for (const node of ["n1", "n2", "n3"]) install(node, "current");
  const lines: string[] = [];
  const result = await runChaos({
    ...{ directory: path.join(directory, name), seed: 7, seconds: 0, nodes: 3, datastore },
    commandOf: (node) => path.join(installed, node),
    print: (line) => void lines.push(line),
    series: upgradeSeries(install),
    // Leave processor time for the many starts.
    loadOf: (nodes, gaps) => new Workload(nodes, 8, gaps, 50),
  });
  expect(result.problems, lines.join("\n")).toEqual([]);
  expect(result.acknowledged).toBeGreaterThan(1_000);
  expect(checkHistory(result.history, { initial: null })).toEqual({ type: "linearizable" });
}

function upgradeSeries(install: (node: string, version: Version) => void): readonly Fault[] {
  const step = (name: string, work: (cluster: ChaosCluster) => Promise<void>): Fault => ({
    name,
    weight: 1,
    run: ({ cluster }) => work(cluster),
  });
  const replace = async (
    cluster: ChaosCluster,
    node: LocalNode,
    version: Version,
    isKilled: boolean,
  ): Promise<void> => {
    await (isKilled ? cluster.kill(node) : cluster.stop(node));
    install(node.name, version);
    await cluster.restart(node);
    await cluster.whenWhole();
    expect((await cluster.status(node))?.version === "98.0.0").toBe(version === "next");
  };
  // In the rollback, a node is killed, so the old version replays what the new one has written.
  const roll = (version: Version): Fault =>
    step(`install the ${version} version`, async (cluster) => {
      for (const [index, node] of cluster.nodes.entries()) {
        await replace(cluster, node, version, index === 1 && version === "current");
        await expectStep(cluster, 1n);
        if (index > 0) continue;
        expect(await finish(cluster)).toMatch(/^failed: .*Install the new version on n/);
        // Both versions take part in a split.
        if (version === "current") await cluster.ask({ type: "splitShard", shard: 0, slots: null });
      }
    });
  const killAll = faults.find(({ name }) => name === "kill all nodes") as Fault;
  return [
    ...[roll("next"), roll("current"), roll("next")],
    step("a version that needs the next level is refused", async (cluster) => {
      const node = cluster.nodes[1] as LocalNode;
      await cluster.stop(node);
      install(node.name, "far");
      await expect(node.server.restart()).rejects.toThrow("this version of Quipu is too new");
      install(node.name, "next");
      await cluster.restart(node);
      await cluster.whenWhole();
    }),
    step("finish", async (cluster) => {
      expect(await finish(cluster)).toContain(`The upgrade is finished: the cluster is at feature level ${nextLevel}`);
      await expectStep(cluster, 2n);
    }),
    killAll,
    step("the old version is refused", async (cluster) => {
      const node = cluster.nodes[2] as LocalNode;
      await cluster.whenWhole();
      await cluster.stop(node);
      install(node.name, "current");
      await expect(node.server.restart()).rejects.toThrow("this version of Quipu is too old");
      const adopt = ["datastore", "adopt", "--datastore", cluster.datastore?.endpoints[0] ?? ""];
      if (cluster.datastore !== undefined) expect(await quipu("current", ...adopt)).toMatch(/^failed: .*too old/s);
      install(node.name, "next");
      await cluster.restart(node);
      await cluster.whenWhole();
      await expectStep(cluster, 2n);
    }),
  ];
}

function finish({ nodes }: ChaosCluster): Promise<string> {
  return quipu("next", "cluster", "upgrade", "--finish", "--endpoint", nodes[0]?.server.httpUrl ?? "");
}

/** Checks by how much an addition of 1 raises the changed key, through every node and with the older, packed SDK. */
async function expectStep({ nodes }: ChaosCluster, by: bigint): Promise<void> {
  const { connect } = sdkOf(versions.current);
  for (const { server } of nodes) {
    const client = await connect(server.url, { discover: false, requestTimeoutMs: 0 });
    try {
      const counter = client.counter(changedKey);
      const first = await counter.add(1n);
      expect((await counter.add(1n)) - first).toBe(by);
      // A script gets the meaning of the cluster's level too, whichever version runs it.
      expect(
        await client.run(["EVAL", "return redis.call('INCR', KEYS[1])", 1, changedKey], {
          idempotencyKey: `step ${first}`,
        }),
      ).toBe(Number(first + 2n * by));
    } finally {
      await client.close();
    }
  }
}

/** Returns a hash of each file in a data directory, except the one that only reserves disk space. */
function contentOf(data: string): Readonly<Record<string, string>> {
  const files = readdirSync(data, { recursive: true, withFileTypes: true }).filter(
    (entry) => entry.isFile() && entry.name !== "spare",
  );
  const paths = files.map(({ parentPath, name }) => path.join(parentPath, name));
  return Object.fromEntries(paths.map((file) => [file, createHash("sha1").update(readFileSync(file)).digest("hex")]));
}

describe("a single server", { timeout }, () => {
  const prepare = (version: Version, data: string, ...extraArguments: readonly string[]): Promise<ChildServer> =>
    ChildServer.prepare({
      dataDirectory: path.join(directory, data),
      program: [commandOf(versions[version])],
      extraArguments,
    });

  /** Starts the server, runs `work`, adds 1 to the changed key, and stops it. Resolves to the value. */
  async function add(version: Version, data: string, work?: (endpoint: readonly string[]) => Promise<void>) {
    const server = await prepare(version, data);
    onTestFinished(() => server.killNow());
    await server.restart();
    await work?.(["--endpoint", server.httpUrl]);
    const connection = await RawConnection.open(server.respPort);
    const value = await connection.ask("INCR", changedKey);
    connection.close();
    await server.stop("SIGTERM");
    return value;
  }

  async function expectRefused(version: Version, data: string, text: string): Promise<void> {
    const before = contentOf(path.join(directory, data));
    await expect((await prepare(version, data)).restart()).rejects.toThrow(text);
    expect(contentOf(path.join(directory, data))).toEqual(before);
  }

  const backUp = async (location: string, endpoint: readonly string[]): Promise<void> =>
    expect(await quipu("next", "backup", "create", "--to", location, ...endpoint)).not.toContain("failed: ");

  test("follows the same rule, and so do its backups; a version that does not fit changes nothing", async () => {
    expect(await add("current", "single")).toBe(1);
    await expectRefused("far", "single", "this version of Quipu is too new");
    const beforeFinish = async (endpoint: readonly string[]): Promise<void> => {
      expect(await quipu("next", "status", ...endpoint)).toContain("An upgrade is in progress");
      await backUp("unfinished", endpoint);
    };
    expect(await add("next", "single", beforeFinish)).toBe(2);
    expect(await add("current", "single")).toBe(3);
    const finishing = async (endpoint: readonly string[]): Promise<void> => {
      expect(await quipu("next", "cluster", "upgrade", "--finish", ...endpoint)).toContain("The upgrade is finished");
      await backUp("finished", endpoint);
    };
    expect(await add("next", "single", finishing)).toBe(5);
    await expectRefused("current", "single", "this version of Quipu is too old");
    expect(await add("far", "single")).toBe(7);

    // A restore neither finishes an upgrade nor takes one back.
    await quipu("current", "restore", "--from", "unfinished", "--data", "restored-unfinished");
    expect(await add("current", "restored-unfinished")).toBe(2);
    await quipu("next", "restore", "--from", "unfinished", "--data", "restored-by-next");
    expect(await add("next", "restored-by-next")).toBe(2);
    expect(await add("current", "restored-by-next")).toBe(3);
    expect(await quipu("current", "restore", "--from", "finished", "--data", "refused")).toMatch(/^failed: .*too old/s);
    await quipu("next", "restore", "--from", "finished", "--data", "restored-finished");
    const isFinished = async (endpoint: readonly string[]): Promise<void> =>
      expect(await quipu("next", "cluster", "upgrade", ...endpoint)).toContain("There is no upgrade to finish");
    await expectRefused("current", "restored-finished", "this version of Quipu is too old");
    expect(await add("far", "restored-finished", isFinished)).toBe(5);
  });

  test("returns to the old version after the finish, by restoring an earlier moment", async () => {
    expect(await add("current", "archived")).toBe(1);
    const archive = path.join(directory, "archive");
    const server = await prepare("next", "archived", "--archive", archive);
    onTestFinished(() => server.killNow());
    await server.restart();
    const endpoint = ["--endpoint", server.httpUrl];
    const increment = (): Promise<unknown> => RawConnection.askOnce(server.respPort, "INCR", changedKey);
    await backUp(archive, endpoint);
    expect(await increment()).toBe(2);
    expect(await quipu("next", "cluster", "upgrade", ...endpoint)).toContain("--finish");
    const beforeFinish = new Date().toISOString();
    expect(await quipu("next", "cluster", "upgrade", "--finish", ...endpoint)).toContain("The upgrade is finished");
    expect(await increment()).toBe(4);
    await backUp(archive, endpoint);
    await server.stop("SIGTERM");

    const restore = (data: string, ...words: readonly string[]): Promise<string> =>
      quipu("next", "restore", "--from", archive, "--data", data, ...words);
    expect(await restore("rolled-back", "--at", beforeFinish)).not.toContain("failed: ");
    expect(await add("current", "rolled-back")).toBe(3);
    expect(await restore("latest")).not.toContain("failed: ");
    await expectRefused("current", "latest", "this version of Quipu is too old");
  });
});

test("open() writes nothing new until the application passes finishUpgrade", { timeout }, async () => {
  const add = (version: Version, finishUpgrade: boolean = false): Promise<string> => {
    const options = JSON.stringify({ data: path.join(directory, "embedded"), finishUpgrade });
    const program = `
      import { open } from "quipudb";
      const quipu = await open(${options}).catch((error) => console.log(error.code));
      if (quipu) console.log(String(await quipu.counter("${changedKey}").add(1n)));
      await quipu?.close();`;
    return run(process.execPath, ["--input-type=module", "--eval", program], versions[version]);
  };
  expect([await add("current"), await add("next"), await add("current")]).toEqual(["1", "2", "3"]);
  expect(await add("far")).toBe("VERSION_TOO_NEW");
  expect([await add("next", true), await add("next"), await add("next", true)]).toEqual(["5", "7", "9"]);
  expect(await add("current")).toBe("VERSION_TOO_OLD");
});
