/**
 * Restores from stores with missing or damaged files: nothing is dropped silently, and everything before the damage can
 * be restored.
 */
import path from "node:path";
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { BackupFiles, createBackup, RestoreChoice, type RestoreSelector } from "@quipu/backup";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { locationOf } from "quipudb/backup/location";
import { RemoteSource } from "quipudb/backup/remote-source";
import { restoreInto } from "quipudb/backup/restore-into";
import { beforeAll, beforeEach, describe, expect, test } from "vitest";
import { runVerify } from "../src/commands/run-backup.ts";

const root = temporaryDirectory();
const original = path.join(root, "location");
let count = 0;
let from = "";
let backups: readonly string[] = [];

/**
 * Two backups, the first with `key 0`, the second with three keys more. Each key is in an archived piece of its own.
 */
beforeAll(async () => {
  const node = await openNodeIn(path.join(root, "data"), { archive: { location: original, keyFile: undefined } });
  const client = await connect(`quipu://127.0.0.1:${node.endpoints.resp.port}`);
  const http = `http://127.0.0.1:${node.endpoints.http.port}`;
  const files = new BackupFiles(locationOf(original));
  const ids: string[] = [];
  for (let i = 0; i <= 6; i++) {
    await client.counter(`key ${i}`).set(BigInt(i));
    // It archives everything until now.
    const history = await fetch(`${http}/v1/counters/key%20${i}/history`);
    expect(history.status, await history.text()).toBe(200);
    if (i % 3 !== 0 || i === 6) continue;
    // Ids have whole seconds.
    const writer = files.create(Date.now() - (ids.length === 0 ? 2_000 : 0));
    await createBackup(new RemoteSource([http], {}), writer);
    ids.push(writer.id);
  }
  await client.close();
  await node.close();
  backups = ids;
  // The server makes a backup by itself if it is earlier than the test.
  for (const id of await files.ids()) if (!ids.includes(id)) await files.remove(id);
});

beforeEach(() => {
  from = path.join(root, `copy ${++count}`);
  cpSync(original, from, { recursive: true });
});

/** Names of the archived pieces, the oldest first. */
function pieces(): readonly string[] {
  const [cluster = ""] = readdirSync(path.join(from, "log"));
  const directory = path.join(from, "log", cluster, "shard-0");
  return readdirSync(directory)
    .toSorted()
    .map((name) => path.join(directory, name));
}

function flipBit(file: string): void {
  const bytes = readFileSync(file);
  const at = bytes.length - 20;
  bytes[at] = (bytes[at] as number) ^ 1;
  writeFileSync(file, bytes);
}

/** Resolves to the number of keys. */
async function restore(selector: Omit<RestoreSelector, "from"> = {}): Promise<number> {
  const choice = new RestoreChoice(locationOf(from), { from, ...selector });
  return await choice.use(async ({ backup }) => {
    const data = path.join(root, "restored");
    rmSync(data, { recursive: true, force: true });
    return (await restoreInto({ data, skip: 0 }, backup)).keys;
  });
}

const verify = (): Promise<void> => runVerify(undefined, { from, output: "json" });

/** The latest possible moment before `atMs`, as the messages say. Damage shows only when a file is read. */
async function latestBefore(atMs: number): Promise<number> {
  const message = await restore({ at: atMs }).then(
    () => "",
    (error: unknown) => String(error),
  );
  if (message === "") return atMs;
  return await latestBefore(Date.parse(/closest earlier restore point is (\S+)/.exec(message)?.[1] ?? message));
}

/** The moment that the message names. */
async function latestOf(restoring: Promise<unknown>): Promise<number> {
  const error = await restoring.then(
    () => expect.unreachable("the restore gives up changes"),
    (cause: unknown) => cause as Error,
  );
  expect(error).toMatchObject({ code: "BACKUP_CORRUPT" });
  return Date.parse(/add --at (\S+)$/.exec(error.message)?.[1] ?? "");
}

describe("a restore", () => {
  test("has everything if nothing is missing", async () => {
    expect(await restore()).toBe(7);
    await verify();
  });

  test.each([
    ["is missing", (file: string): void => rmSync(file)],
    ["has a wrong bit", flipBit],
  ])("goes to the last change before an archived piece that %s, but only when asked", async (_, damage) => {
    const [piece = ""] = pieces().slice(-2);
    const last = path.basename(pieces().at(-1) ?? "");
    expect(last).not.toBe(path.basename(piece));
    damage(piece);
    const missing = new RegExp(`shard 0 .* position ${Number(path.basename(piece).split("-")[0]) + 1} `);
    const latestMs = await latestOf(restore());
    await expect(restore()).rejects.toThrow(missing);
    await expect(verify()).rejects.toThrow(missing);
    const keys = await restore({ at: latestMs });
    expect(keys).toBeGreaterThan(4);
    expect(keys).toBeLessThan(7);
    expect(await latestBefore(latestMs + 60_000)).toBe(latestMs);
    expect(await restore({ backup: backups[1] ?? "" })).toBe(4);
  });

  test("takes an older backup and the archive if the newest backup is damaged", async () => {
    const directory = path.join(from, "parts", backups[1] ?? "", "state");
    flipBit(path.join(directory, readdirSync(directory)[0] ?? "", "000000"));
    expect(await restore()).toBe(7);
    flipBit(path.join(from, "backups", backups[1] ?? ""));
    expect(await restore()).toBe(7);
    // Without the archive, changes of the damaged one would be lost.
    rmSync(path.join(from, "log"), { recursive: true });
    await expect(restore()).rejects.toThrow(`add --backup ${backups[0]}`);
    expect(await restore({ backup: backups[0] ?? "" })).toBe(1);
  });

  test("begins with the backup that is named, and goes on with the archive to the moment", async () => {
    const at = await latestBefore(Date.now());
    rmSync(path.join(from, "backups", backups[1] ?? ""));
    expect(await restore({ backup: backups[0] ?? "", at })).toBe(7);
    expect(await restore({ backup: backups[0] ?? "" })).toBe(1);
  });
});
