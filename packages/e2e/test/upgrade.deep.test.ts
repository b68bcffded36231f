/** Upgrades from the packed version 1.0.0 to the packed current one, by the steps of docs/operate/upgrades.md. */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { BackupFiles } from "@quipu/backup";
import type { NodeStatus } from "@quipu/cluster";
import { ChildServer, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { version as newVersion } from "@quipu/core";
import { freePort, postgresMissing, startPostgres } from "@quipu/processes";
import { checkHistory } from "@quipu/simulator";
import { ChaosCluster, type ChaosClusterOptions } from "@quipu/testkit/chaos/chaos-cluster";
import { Ledger } from "@quipu/testkit/chaos/ledger";
import { Workload } from "@quipu/testkit/chaos/workload";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection, RawError } from "@quipu/testkit/raw-connection";
import { WriteGaps } from "@quipu/testkit/write-gaps";
import { fetchStatus } from "quipudb/admin/endpoint";
import { locationOf } from "quipudb/backup/location";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { untilTestEnds } from "./datastore-services.ts";
import { commandOf, installVersions, oldVersion, type PackedVersions, sdkOf } from "./packed-versions.ts";

type Version = keyof PackedVersions;

const root = temporaryDirectory();
const timeout = 900_000;
const patiently = { timeout: 90_000, interval: 500 };
const execute = promisify(execFile);
const tooOld = "this version of Quipu is too old";
let versions: PackedVersions;

beforeAll(async () => {
  versions = await installVersions(root);
}, timeout);

/** Resolves to the command's output. Rejects with it unless the exit code is 0. */
async function quipu(version: Version, ...words: readonly string[]): Promise<string> {
  try {
    return (await execute(commandOf(versions[version]), words, { cwd: root, timeout: 120_000 })).stdout;
  } catch (error) {
    throw new Error(`${String(error)}${(error as { readonly stdout?: string }).stdout ?? ""}`, { cause: error });
  }
}

/** Runs a command of the new version against a server. */
const at = ({ httpUrl }: ChildServer, ...words: readonly string[]): Promise<string> =>
  quipu("new", ...words, "--endpoint", httpUrl);

const finish = (server: ChildServer): Promise<string> => at(server, "cluster", "upgrade", "--finish");

/** The `quipu` command of the server that keeps its data in `data`. */
const programOf = (data: string): string => `${data}.sh`;

/** Chooses the version of the server's next start. It never gets `--init`, which version 1.0.0 lacks. */
function install(data: string, version: Version): void {
  const words = `for word; do shift; [ "$word" = --init ] || set -- "$@" "$word"; done`;
  mkdirSync(path.dirname(data), { recursive: true });
  writeFileSync(programOf(data), `#!/bin/sh\n${words}\nexec '${commandOf(versions[version])}' "$@"\n`, { mode: 0o755 });
}

async function start(version: Version, data: string, ...extraArguments: readonly string[]): Promise<ChildServer> {
  install(data, version);
  const options = { dataDirectory: data, extraArguments, startTimeoutMs: patiently.timeout };
  const server = await ChildServer.prepare({ ...options, program: [programOf(data)] });
  onTestFinished(() => server.killNow());
  await server.restart();
  return server;
}

/** True if commands have the meaning of version 2.0, in which a limited `CL.THROTTLE` rejects its transaction. */
async function hasNewMeaning({ respPort }: ChildServer): Promise<boolean> {
  const words = ["Q.TRANSACTION", "INCR", "{m}:calls", "*6", "CL.THROTTLE", "{m}:bucket", "0", "1", "3600", "2"];
  const reply = await RawConnection.askOnce(respPort, ...words);
  if (reply instanceof RawError) expect(reply.text).toMatch(/^OUTOFBOUNDS/);
  return reply instanceof RawError;
}

/** What a data directory has besides data: its lock, reserved disk space, and files that a standby rebuilds at each start. */
const scratch = /^(?:lock|spare|standby\/store\/.*)$/;

/** Returns a hash of each file with data. */
function contentOf(data: string): Readonly<Record<string, string>> {
  const paths = readdirSync(data, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => path.join(parentPath, name))
    .filter((file) => !scratch.test(path.relative(data, file)));
  return Object.fromEntries(paths.map((file) => [file, createHash("sha1").update(readFileSync(file)).digest("hex")]));
}

/** Expects that the old version refuses to start, and changes no file in `data`. */
async function expectRefused(data: string, starting: () => Promise<unknown> = () => start("old", data)): Promise<void> {
  const before = contentOf(data);
  await expect(starting()).rejects.toThrow(tooOld);
  expect(contentOf(data)).toEqual(before);
}

/** Three nodes with three shards, an archive and a standby, and clients of both versions. All servers begin as old ones. */
class Site {
  readonly archive: string;
  readonly standbyData: string;
  readonly cluster: ChaosCluster;
  readonly standby: ChildServer;
  readonly ledger: Ledger;
  /** Plain connections, whose history must be linearizable. */
  readonly workload: Workload;

  private constructor(directory: string, cluster: ChaosCluster, standby: ChildServer) {
    this.archive = path.join(directory, "archive");
    this.standbyData = path.join(directory, "standby");
    this.cluster = cluster;
    this.standby = standby;
    const gaps = new WriteGaps(() => performance.now());
    const sdks = { old: sdkOf(versions.old).connect, new: sdkOf(versions.new).connect };
    // Leave processor time for the many starts.
    this.ledger = new Ledger(cluster.nodes, 7, gaps, { callsPerSecond: 100, seconds: 10, sdks, heldCountersMax: 3 });
    this.workload = new Workload(cluster.nodes, 8, gaps, 300);
  }

  static async start(directory: string, datastore: ChaosClusterOptions["datastore"]): Promise<Site> {
    for (const node of ["n1", "n2", "n3"]) install(path.join(directory, node), "old");
    const cluster = await ChaosCluster.start(directory, 3, {
      datastore,
      commandOf: (node) => programOf(path.join(directory, node)),
      environment: { QUIPU_ARCHIVE: path.join(directory, "archive"), QUIPU_SHARDS: "3" },
    });
    onTestFinished(() => cluster.dispose());
    await cluster.whenWhole();
    const primary = cluster.nodes.flatMap(({ server }) => ["--standby-of", server.httpUrl]);
    const site = new Site(directory, cluster, await start("old", path.join(directory, "standby"), ...primary));
    for (const load of [site.ledger, site.workload]) {
      onTestFinished(() => load.close().catch(() => undefined));
      await load.start();
    }
    return site;
  }

  get first(): ChildServer {
    return (this.cluster.nodes[0] as LocalNode).server;
  }

  installEverywhere(version: Version): void {
    for (const { dataDirectory } of this.cluster.nodes) install(dataDirectory, version);
    install(this.standbyData, version);
  }

  async replace(node: LocalNode, version: Version, end: "stop" | "kill"): Promise<void> {
    await this.cluster[end](node);
    install(node.dataDirectory, version);
    await this.cluster.restart(node);
    await this.cluster.whenWhole();
    expect((await this.cluster.status(node))?.version).toBe(version === "old" ? oldVersion : newVersion);
    await expect.poll(() => quipu(version, "status", "--endpoint", node.server.httpUrl), patiently).toBeDefined();
    await this.expectServing(false);
  }

  async replaceStandby(version: Version): Promise<void> {
    expect(await this.standby.stop("SIGTERM")).toMatchObject({ code: 0 });
    install(this.standbyData, version);
    await this.standby.restart();
    await this.expectServing(false);
  }

  /** Expects that the clients make progress, that all nodes agree on the meaning of commands, and that the standby follows. */
  async expectServing(isFinished: boolean): Promise<void> {
    const { ledger, workload, cluster, standby } = this;
    const target = ledger.acknowledged + 100;
    await expect.poll(() => ledger.acknowledged, patiently).toBeGreaterThan(target);
    for (const { server } of cluster.nodes) await expect.poll(() => hasNewMeaning(server), patiently).toBe(isFinished);
    const mark = await cluster.until("a write", async () => {
      const reply = await RawConnection.askOnce(this.first.respPort, "INCR", "mark");
      return typeof reply === "number" ? String(reply) : undefined;
    });
    await expect.poll(() => RawConnection.askOnce(standby.respPort, "GET", "mark"), patiently).toBe(mark);
    expect([...cluster.surprises, ...ledger.problems, ...workload.problems]).toEqual([]);
  }

  /** Installs a version on one node after the other. `whileMixed` runs after the first. */
  async roll(version: Version, whileMixed: () => Promise<unknown>): Promise<void> {
    for (const [index, node] of this.cluster.nodes.entries()) {
      // After a kill, each version replays what the other has written.
      await this.replace(node, version, index === 1 ? "kill" : "stop");
      if (index > 0) continue;
      // A node that has just met a slow sync refuses every request.
      await expect.poll(() => finish(this.first).catch(String), patiently).toContain("Install the new version on n");
      await whileMixed();
    }
  }

  /** Removes the later backups from the archive, and returns the version that made the first. */
  async keepFirstBackup(): Promise<string | undefined> {
    const { clusters } = await new BackupFiles(locationOf(this.archive)).catalog();
    const [first, ...later] = [...clusters.values()].flat();
    for (const { id } of later) rmSync(path.join(this.archive, "backups", id));
    return first?.version;
  }

  async whenArchived(untilMs: number): Promise<void> {
    const restorableMs = async (): Promise<number> =>
      (await fetchStatus(this.first.httpUrl, {})).archive?.restorableUntilMs ?? 0;
    await expect.poll(restorableMs, patiently).toBeGreaterThan(untilMs);
  }
}

const hashesOf = ({ shards }: NodeStatus): readonly string[] =>
  shards.map(({ shard, stateHash }) => `${shard}: ${stateHash}`);

async function upgradeCluster(name: string, datastore: ChaosClusterOptions["datastore"]): Promise<void> {
  const inSite = (file: string): string => path.join(root, name, file);
  const site = await Site.start(path.join(root, name), datastore);
  const { cluster, first, standby, ledger, workload, archive } = site;
  await RawConnection.askOnce(first.respPort, "Q.RULE", "SET", "invoice:", "ONLYUP");
  await site.expectServing(false);
  await quipu("old", "backup", "create", "--to", archive, "--endpoint", first.httpUrl);

  // Up. Both versions take part in a split.
  await site.roll("new", () => at(first, "shards", "split", "0"));
  await site.replaceStandby("new");
  expect(await at(first, "cluster", "upgrade")).toContain("can still be rolled back. All nodes are ready");
  writeFileSync(inSite("plans.yaml"), "plans: { free: { total: { meter: tokens, max: 10 } } }");
  await expect(at(first, "plans", "apply", inSite("plans.yaml"))).rejects.toThrow("once the upgrade is finished");
  await at(first, "backup", "create", "--to", inSite("unfinished"));
  await quipu("old", "backup", "verify", "--from", inSite("unfinished"));

  // Back, with a merge.
  await site.roll("old", () => at(first, "shards", "merge", "3", "--into", "1"));
  await site.replaceStandby("old");

  // Up again, and finish.
  await site.roll("new", () => at(first, "shards", "split", "1"));
  await site.replaceStandby("new");
  const markBeforeFinish = await RawConnection.askOnce(first.respPort, "GET", "mark");
  const beforeFinish = new Date().toISOString();
  expect(await finish(first)).toContain("The upgrade is finished");
  await site.expectServing(true);
  await ledger.startPlans();
  await expect.poll(() => ledger.admissions.all, patiently).toBeGreaterThan(100);

  // The old version refuses every copy of the data.
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  await standby.stop("SIGTERM");
  const url = datastore?.endpoints[0];
  const dump = async (): Promise<string> => {
    const text = url === undefined ? "" : (await execute("pg_dump", [url], { maxBuffer: 2 ** 28 })).stdout;
    // Newer versions of pg_dump write a random key.
    return createHash("sha1")
      .update(text.replaceAll(/^\\(?:un)?restrict .*/gm, ""))
      .digest("hex");
  };
  const stored = await dump();
  site.installEverywhere("old");
  for (const { dataDirectory, server } of cluster.nodes) {
    // In a datastore, the directory is a cache that every start empties.
    if (url === undefined) await expectRefused(dataDirectory, () => server.restart());
    else await expect(server.restart()).rejects.toThrow(tooOld);
  }
  await expectRefused(site.standbyData, () => standby.restart());
  if (url !== undefined) {
    const flags = ["--datastore", url, "--peer-port", String(await freePort())];
    await expect(start("old", inSite("n5"), ...flags)).rejects.toThrow(tooOld);
    await expect(quipu("old", "datastore", "adopt", "--datastore", url)).rejects.toThrow(tooOld);
  }
  expect(await dump()).toBe(stored);
  site.installEverywhere("new");
  await cluster.heal();
  await standby.restart();
  await cluster.whenWhole();
  await site.expectServing(true);

  // The books are right on every node, and the standby has the same states.
  await Promise.all([ledger.stop(), workload.stop()]);
  await cluster.whenEqual();
  expect([
    ...ledger.problems,
    ...(await ledger.compare()),
    ...workload.problems,
    ...(await workload.compare()),
  ]).toEqual([]);
  expect(checkHistory(workload.history, { initial: null })).toEqual({ type: "linearizable" });
  const differingHashes = async (): Promise<readonly string[]> => {
    const servers = [standby, ...cluster.nodes.map(({ server }) => server)];
    const [copied = [], ...others] = (await Promise.all(servers.map(({ httpUrl }) => fetchStatus(httpUrl, {})))).map(
      hashesOf,
    );
    expect(copied).toEqual(Array.from({ length: 4 }, () => expect.stringMatching(/: [0-9a-f]{16}$/) as unknown));
    return copied.filter((hash) => !others.flat().includes(hash));
  };
  await expect.poll(differingHashes, patiently).toEqual([]);
  await site.whenArchived(Date.now());
  await at(standby, "cluster", "promote-standby", "--force");
  // It needs attention, because a promoted cluster doesn't inherit the archive.
  await expect.poll(() => at(standby, "status"), patiently).toMatch(/is accepting writes.* archive used to be/);
  expect(cluster.surprises).toEqual([]);
  await cluster.dispose();

  // The archive has no gap, so a restore can replay everything that both versions have written.
  expect(await site.keepFirstBackup()).toBe(oldVersion);
  const restore = (version: Version, data: string, ...words: readonly string[]): Promise<string> =>
    quipu(version, "restore", "--from", archive, "--data", inSite(data), "--skip", "1000", ...words);
  await expect(restore("old", "refused")).rejects.toThrow(tooOld);
  await restore("new", "latest");
  await expectRefused(inSite("latest"));
  const restored = await start("new", inSite("latest"));
  expect(
    await ledger.compare([
      { name: "standby", server: standby },
      { name: "restored", server: restored },
    ]),
  ).toEqual([]);

  // The way back after the finish.
  await restore("new", "rolled-back", "--at", beforeFinish, "--accept-repeated-numbers");
  const rolledBack = await start("old", inSite("rolled-back"));
  expect(await RawConnection.askOnce(rolledBack.respPort, "GET", "mark")).toBe(markBeforeFinish);
}

describe("a cluster under load goes up, back, up, and finishes", { timeout }, () => {
  test("with an own log", () => upgradeCluster("own-log", undefined));

  test.skipIf(postgresMissing() !== undefined)("in PostgreSQL", async () => {
    await upgradeCluster("postgresql", await untilTestEnds(startPostgres()));
  });
});

test("a single server follows the same rule, and so do its backups", { timeout }, async () => {
  const inRoot = (name: string): string => path.join(root, name);
  /** Starts the server, runs `work`, adds 1 to a counter, and stops it. Resolves to the value and the meaning in force. */
  const visit = async (
    version: Version,
    data: string,
    work?: (server: ChildServer) => Promise<unknown>,
  ): Promise<string> => {
    const server = await start(version, inRoot(data));
    await work?.(server);
    const value = (await RawConnection.askOnce(server.respPort, "INCR", "visits")) as number;
    const meaning = (await hasNewMeaning(server)) ? "new" : "old";
    await server.stop("SIGTERM");
    return `${value} ${meaning}`;
  };

  const backUpEmpty = ({ httpUrl }: ChildServer) =>
    quipu("old", "backup", "create", "--to", "empty", "--endpoint", httpUrl);
  expect(await visit("old", "single", backUpEmpty)).toBe("1 old");
  const beforeFinish = async (server: ChildServer): Promise<void> => {
    expect(await at(server, "status")).toContain("An upgrade is in progress");
    await at(server, "backup", "create", "--to", "unfinished");
  };
  expect(await visit("new", "single", beforeFinish)).toBe("2 old");
  expect(await visit("old", "single")).toBe("3 old");
  const finishing = async (server: ChildServer): Promise<void> => {
    expect(await finish(server)).toContain("The upgrade is finished");
    await at(server, "backup", "create", "--to", "finished");
  };
  expect(await visit("new", "single", finishing)).toBe("4 new");
  await expectRefused(inRoot("single"));

  // A restore neither finishes an upgrade nor takes one back.
  await quipu("old", "restore", "--from", "empty", "--data", "restored-empty");
  expect(await visit("new", "restored-empty")).toBe("1 old");
  await quipu("old", "restore", "--from", "unfinished", "--data", "restored-by-old");
  expect(await visit("old", "restored-by-old")).toBe("2 old");
  await quipu("new", "restore", "--from", "unfinished", "--data", "restored-by-new");
  expect(await visit("new", "restored-by-new")).toBe("2 old");
  expect(await visit("old", "restored-by-new")).toBe("3 old");
  await expect(quipu("old", "restore", "--from", "finished", "--data", "refused")).rejects.toThrow(tooOld);
  await quipu("new", "restore", "--from", "finished", "--data", "restored-finished");
  await expectRefused(inRoot("restored-finished"));
  expect(await visit("new", "restored-finished")).toBe("4 new");
});

test("open() writes nothing new until the application passes finishUpgrade", { timeout }, async () => {
  const add = async (version: Version, finishUpgrade: boolean = false): Promise<string> => {
    const options = JSON.stringify({ data: path.join(root, "embedded"), finishUpgrade });
    const program = `
      import { open } from "quipudb";
      const quipu = await open(${options}).catch((error) => console.log(error.code));
      if (quipu) console.log(String(await quipu.counter("visits").add(1n)));
      await quipu?.close();`;
    const words = ["--input-type=module", "--eval", program];
    return (await execute(process.execPath, words, { cwd: versions[version] })).stdout.trim();
  };
  expect([await add("old"), await add("new"), await add("old")]).toEqual(["1", "2", "3"]);
  expect([await add("new", true), await add("old"), await add("new")]).toEqual(["4", "VERSION_TOO_OLD", "5"]);
});
