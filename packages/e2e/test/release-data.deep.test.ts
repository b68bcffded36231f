/** This version opens the data of every release, and gets the same hashes and replies (docs/testing.md#data-of-releases). */
import { readFileSync } from "node:fs";
import path from "node:path";
import { version } from "@quipu/core";
import { postgresMissing, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { storeKeyPrefixes } from "@quipu/state/testing";
import { beforeAll, describe, expect, test } from "vitest";
import { untilTestEnds } from "./datastore-services.ts";
import { expectedOf, parts, type StoredState, storedReleases, unpack } from "./release-data/files.ts";
import {
  hashesOfDirectory,
  hashesOfDump,
  hashesOfRestore,
  loadState,
  repliesOf,
  startServer,
} from "./release-data/read.ts";

const root = temporaryDirectory();

test("the current version has stored its data: npm run release-data", () => {
  expect(storedReleases()).toContain(version);
});

describe.each(storedReleases())("the data of version %s", { timeout: 120_000 }, (release) => {
  const { backup, hashes, replies } = expectedOf(release);
  const unpacked = path.join(root, release);
  beforeAll(() => unpack(release, unpacked));

  async function expectReplies(data: string, ...flags: readonly string[]): Promise<void> {
    const server = await startServer(path.join(unpacked, data), ...flags);
    try {
      expect(await repliesOf(server, Object.keys(replies))).toEqual(replies);
    } finally {
      await server.stop("SIGKILL");
    }
  }

  test("a data directory", async () => {
    expect(await hashesOfDirectory(unpacked)).toEqual(hashes.directory);
    await expectReplies(parts.directory);
  });

  test("a backup", async () => {
    expect(await hashesOfRestore(unpacked, backup)).toEqual(hashes.backup);
  });

  test("an archive", async () => {
    expect(await hashesOfRestore(unpacked)).toEqual(hashes.archive);
    const [from, data] = [path.join(unpacked, parts.backups), path.join(unpacked, "restored")];
    expect(await runCli(["restore", "--from", from, "--data", data, "--skip", "0"])).toMatchObject({ code: 0 });
    await expectReplies("restored");
  });

  test.skipIf(postgresMissing() !== undefined)("a dump of PostgreSQL", async () => {
    const [url = ""] = (await untilTestEnds(startPostgres())).endpoints;
    expect(await hashesOfDump(unpacked, url)).toEqual(hashes.dump);
    await expectReplies("cache", "--datastore", url);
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
