/**
 * Damages each file in the data directory of a stopped single server in turn. Each start must either have every
 * counter, or be refused with the name of the file. It must never return wrong values.
 */
import path from "node:path";
import { readdirSync, rmSync, statSync, truncateSync } from "node:fs";
import { QuipuError } from "@quipu/core";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { beforeAll, expect, test } from "vitest";
import type { QuipuServer } from "../src/node/node.ts";
import { copyDirectory, flipBit, loseLastSector, usedBytes } from "@quipu/testkit/fixtures/file-damage";

const root = temporaryDirectory();
const whole = path.join(root, "whole");
const damaged = path.join(root, "damaged");
const keys = Array.from({ length: 200 }, (_, i) => `key:${i}`);
let values: unknown;

const ask = (node: QuipuServer, ...words: readonly string[]): Promise<unknown> =>
  RawConnection.askOnce(node.endpoints.resp.port, ...words);

/** Three runs, so that the store has files of several ages, and the write-ahead log was trimmed. */
beforeAll(async () => {
  for (let incarnation = 1; incarnation <= 3; incarnation++) {
    const node = await openNodeIn(whole);
    await ask(
      node,
      "MSET",
      ...keys.flatMap((key, i) => (i % incarnation === 0 ? [key, String(incarnation * 1000 + i)] : [])),
    );
    values = await ask(node, "MGET", ...keys);
    await node.close();
  }
}, 120_000);

const damages: Readonly<Record<string, (file: string) => void>> = {
  missing: (file) => rmSync(file),
  half: (file) => truncateSync(file, statSync(file).size >> 1),
  "a flipped bit": flipBit,
  "the last sector lost": loseLastSector,
};

const files = (): readonly string[] =>
  readdirSync(whole, { recursive: true, encoding: "utf8" }).filter((name) => statSync(path.join(whole, name)).isFile());

/** Returns "whole" or the error code; any other error fails the test. */
async function start(directory = damaged): Promise<string> {
  let node: QuipuServer;
  try {
    node = await openNodeIn(directory);
  } catch (error) {
    expect(error).toBeInstanceOf(QuipuError);
    const { code, message } = error as QuipuError;
    expect(["LOG_CORRUPT", "STORE_CORRUPT"]).toContain(code);
    return message;
  }
  try {
    expect(await ask(node, "MGET", ...keys)).toEqual(values);
    return "whole";
  } finally {
    await node.close();
  }
}

test(
  "after any damage of any file, the server has every counter, or refuses to start with a reason",
  { timeout: 600_000 },
  async () => {
    const outcomes: Record<string, string> = {};
    for (const name of files()) {
      for (const [kind, damage] of Object.entries(damages)) {
        rmSync(damaged, { recursive: true, force: true });
        copyDirectory(whole, damaged);
        const file = path.join(damaged, name);
        if (usedBytes(file) === 0 && kind !== "missing") continue;
        damage(file);
        const outcome = await start().catch((error: unknown) => {
          throw new Error(`${name}, ${kind}`, { cause: error });
        });
        outcomes[`${name}, ${kind}`] = outcome;
        // A second start is refused too, so the first one deleted nothing.
        if (outcome !== "whole" && damage === flipBit) expect(await start(), `${name}, ${kind}`).not.toBe("whole");
      }
    }
    // Files that only keep space or contain locations are created again.
    for (const what of ["spare, missing", ...Object.keys(damages).map((kind) => `wal/wal-synced, ${kind}`)])
      expect(outcomes[what], what).toBe("whole");
    // Only the log and the state files have no second copy.
    for (const name of files().filter((each) => !/^(wal\/wal-\d+|store\/[\da-f]+)$/u.test(each)))
      expect(outcomes[`${name}, a flipped bit`] ?? "whole", name).toBe("whole");
  },
);

test("the same holds for each removed directory", { timeout: 120_000 }, async () => {
  for (const name of ["guard", "store", "wal", "metadata"]) {
    rmSync(damaged, { recursive: true, force: true });
    copyDirectory(whole, damaged);
    rmSync(path.join(damaged, name), { recursive: true });
    const outcome = await start();
    if (name === "guard") expect(outcome).toBe("whole");
    else expect(outcome).toMatch(/removed|lacks|gone|missing|corrupt/iu);
  }
});

test("a backup that is restored into a new directory helps, as the refusal says", async () => {
  const [backups, restored] = [path.join(root, "backups"), path.join(root, "restored")];
  const node = await openNodeIn(whole);
  await runCli(["backup", "create", "--to", backups, "--endpoint", `http://127.0.0.1:${node.endpoints.http.port}`]);
  await node.close();
  rmSync(damaged, { recursive: true, force: true });
  copyDirectory(whole, damaged);
  truncateSync(path.join(damaged, "store/shard-0"), 20);
  expect(await start()).toContain("Restore a backup into a new data directory (quipu restore)");
  expect(await runCli(["restore", "--from", backups, "--data", restored])).toMatchObject({ code: 0 });
  expect(await start(restored)).toBe("whole");
});
