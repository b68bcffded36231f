/** This version opens the data of every release, and gets the same hashes and replies (docs/testing.md#data-of-releases). */
import { readFileSync } from "node:fs";
import path from "node:path";
import type { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { version } from "@quipu/core";
import { freePort, postgresMissing, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { storeKeyPrefixes } from "@quipu/state/testing";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { untilTestEnds } from "./datastore-services.ts";
import { expectedOf, parts, type StoredState, storedReleases, unpack } from "./release-data/files.ts";
import {
  adminToken,
  hashesOf,
  hashesOfDump,
  hashesOfRestore,
  loadState,
  replay,
  repliesOf,
  startCluster,
  startServer,
} from "./release-data/read.ts";

const root = temporaryDirectory();

/** Repeats requests that the stored data remembers. It forgets them in time, so the server's clock must be set back. */
async function expectRemembered(server: ChildServer): Promise<void> {
  const repeats = {
    "Q.ONCE order-1 INCR orders": "1",
    "Q.SETTLE ended": expect.stringMatching(/HOLDENDED.*state=settled/) as unknown,
    "Q.GRANT credit:{acme} welcome 100": "[0,100]",
    "Q.GRANT credit:{initech} trial 5": "[0,0]",
    "Q.REVOKE credit:{hooli} refunded": "[0,0,30,20,0,10,0,0]",
    "Q.GRANT credit:{hooli} pending 20 STARTS 2036-01-01": "[0,0]",
    "Q.SETTLE chat PART ADD tokens -20": expect.stringContaining("80") as unknown,
  };
  expect(await repliesOf(server, Object.keys(repeats))).toEqual(repeats);
}

async function started(...settings: Parameters<typeof startServer>): Promise<ChildServer> {
  const server = await startServer(...settings);
  onTestFinished(async () => void (await server.stop("SIGKILL")));
  return server;
}

test("the current version has stored its data: npm run release-data", () => {
  expect(storedReleases()).toContain(version);
});

test("a server of 1.0.0 keeps its plain transport until the finish, which demands the choice", async () => {
  const unpacked = path.join(root, "exposed");
  unpack("1.0.0", unpacked);
  const start = (part: string, ...flags: string[]) =>
    started(path.join(unpacked, part), ["--bind", "0.0.0.0", ...flags]);
  const finish = ({ httpUrl }: ChildServer) =>
    runCli(["cluster", "upgrade", "--finish", "--endpoint", httpUrl], { QUIPU_TOKEN: adminToken });

  const before = await start(parts.directory, "--change-settings", "archive");
  expect((await finish(before)).stderr).toMatch(/cannot be finished yet.*without TLS.*--insecure/s);
  await before.stop("SIGTERM");
  const chosen = await start(parts.directory, "--insecure");
  expect(await finish(chosen)).toMatchObject({ code: 0 });
  await chosen.stop("SIGTERM");
  await expect(start(parts.directory)).rejects.toThrow("PUBLIC_BIND_REFUSED");

  const primary = ["--standby-of", `http://127.0.0.1:${await freePort()}`];
  await expect(start(parts.standby, ...primary)).resolves.toBeDefined();
  await expect(start("new-standby", ...primary)).rejects.toThrow("PUBLIC_BIND_REFUSED");
}, 120_000);

describe.each(storedReleases())("the data of version %s", { timeout: 120_000 }, (release) => {
  const { writtenAtMs, backup, tokens, hashes, replies } = expectedOf(release);
  const unpacked = path.join(root, release);
  const at = (name: string): string => path.join(unpacked, name);
  beforeAll(() => unpack(release, unpacked), 120_000);

  /** Expects the stored replies, and that the user `shop` can reach its own keys and no others. */
  async function expectReplies(server: ChildServer, token: string): Promise<void> {
    expect(await repliesOf(server, Object.keys(replies))).toEqual(replies);
    expect(await repliesOf(server, ["DECR stock:a", "DECR seats"], ["shop", token])).toEqual({
      "DECR stock:a": "2",
      "DECR seats": expect.stringContaining("NOPERM") as unknown,
    });
  }

  test("a data directory", async () => {
    expect(hashesOf(await replay(unpacked, "directory"))).toEqual(hashes.directory);
    // This turns the stored archive off, so that the server writes nothing outside its directory.
    const server = await started(at(parts.directory), ["--change-settings", "archive"], writtenAtMs);
    await expectRemembered(server);
    await expectReplies(server, tokens.directory);
  });

  test("a cluster of three nodes", async () => {
    expect(hashesOf(await replay(unpacked, "cluster"))).toEqual(hashes.cluster);
    const cluster = await startCluster(at(parts.cluster), [], writtenAtMs);
    onTestFinished(() => cluster.stop("SIGKILL"));
    await expectRemembered(cluster.node("n1").server);
    await expectReplies(cluster.node("n2").server, tokens.cluster);
  });

  test("a standby whose primary is gone", async () => {
    const server = await started(at(parts.standby), ["--standby-of", `http://127.0.0.1:${await freePort()}`]);
    expect(await repliesOf(server, ["Q.READMODE stale", ...Object.keys(replies)])).toMatchObject(replies);
  });

  test("an unencrypted and an encrypted backup", async () => {
    expect(await hashesOfRestore(unpacked, "plain")).toEqual(hashes.plain);
    expect(await hashesOfRestore(unpacked, "backups", backup)).toEqual(hashes.backup);
  });

  test("an encrypted archive", async () => {
    expect(await hashesOfRestore(unpacked, "backups")).toEqual(hashes.archive);
    const from = ["--from", at(parts.backups), "--key-file", at(parts.key)];
    expect(
      await runCli(["restore", ...from, "--data", at("restored"), "--skip", "0", "--users", "keep"]),
    ).toMatchObject({ code: 0 });
    await expectReplies(await started(at("restored")), tokens.directory);
  });

  test.skipIf(postgresMissing() !== undefined)("a dump of PostgreSQL", async () => {
    const [url = ""] = (await untilTestEnds(startPostgres())).endpoints;
    expect(await hashesOfDump(unpacked, url)).toEqual(hashes.dump);
    await expectReplies(await started(at("cache"), ["--datastore", url]), tokens.dump);
  });

  test("states with every kind of entry", () => {
    const states = JSON.parse(readFileSync(path.join(unpacked, parts.states), "utf8")) as readonly StoredState[];
    for (const state of states) expect(loadState(state).stateHash(), state.name).toBe(state.hash);
    if (release !== version) return;
    const kinds = states.flatMap(({ entries }) => entries.map(([key]) => Buffer.from(key, "base64")[0]));
    const missing = storeKeyPrefixes().filter((prefix) => !kinds.includes(prefix));
    expect(String.fromCharCode(...missing)).toBe("");
  });
});
