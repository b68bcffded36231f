/** Runs `quipu` commands against a node, both in this process. */
import { ControllerMonitor } from "@quipu/shard";
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { csvHeader } from "@quipu/connectors/import-export/csv-format";
import { QuipuReader } from "@quipu/connectors/import-export/quipu-reader";
import { QuipuError } from "@quipu/core";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { printedBy } from "@quipu/testkit/fixtures/written-cluster";
import { RawConnection } from "@quipu/testkit/raw-connection";
import type { QuipuServer } from "quipudb/node/node";
import { ServerArchive } from "quipudb/node/outlets";
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { exportCommand } from "../src/commands/export.ts";
import { importCommand } from "../src/commands/import.ts";
import { recountCommand } from "../src/commands/recount.ts";
import { statusCommand } from "../src/commands/status.ts";

const root = temporaryDirectory();
let node: QuipuServer;
let endpoint: readonly string[] = [];

beforeAll(async () => {
  node = await openNodeIn(path.join(root, "data"), {
    archive: { location: path.join(root, "location"), keyFile: undefined },
  });
  endpoint = ["--endpoint", `http://127.0.0.1:${node.endpoints.http.port}`];
});
afterAll(() => node.close());
afterEach(() => void vi.restoreAllMocks());

test("a failed export leaves the file as it was, and a complete one replaces it", async () => {
  const directory = path.join(root, "exports");
  mkdirSync(directory);
  const file = path.join(directory, "counters.csv");
  writeFileSync(file, "yesterday");
  vi.spyOn(process.stderr, "write").mockReturnValue(true);
  const run = (): Promise<unknown> => exportCommand().parseAsync([file, ...endpoint], { from: "user" });
  const lost = new QuipuError("CONNECTION_LOST", "the server is gone");
  // The first line of the file is written by then.
  vi.spyOn(QuipuReader.prototype, "pages").mockImplementationOnce(() => {
    throw lost;
  });
  await expect(run()).rejects.toBe(lost);
  expect(readFileSync(file, "utf8")).toBe("yesterday");
  expect(readdirSync(directory)).toEqual(["counters.csv"]);
  await run();
  expect(readFileSync(file, "utf8")).toMatch(/^key,/);
  expect(readdirSync(directory)).toEqual(["counters.csv"]);
});

test("export --windows saves the windows of a key, a customer or a prefix, and never a download that broke off", async () => {
  for (const command of [
    "Q.RULE SET use: EVERY year KEEP 2",
    "INCRBY use:{a} 5",
    "INCRBY use:{a}:x 6",
    "INCRBY use:{b} 7",
  ])
    await RawConnection.askOnce(node.endpoints.resp.port, ...command.split(" "));
  const file = path.join(root, "windows.csv");
  const run = async (...words: readonly string[]): Promise<readonly string[]> => {
    await exportCommand().parseAsync([file, ...endpoint, ...words], { from: "user" });
    return (readFileSync(file, "utf8").match(/^"[^"]*"/gm) ?? []).toSorted();
  };
  expect(await run("--windows", "--key", "use:{a}")).toEqual(['"use:{a}"']);
  expect(await run("--windows", "--customer", "{a}")).toEqual(['"use:{a}"', '"use:{a}:x"']);
  const stderr = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  expect(await run("--windows", "--until", "2020-01-01")).toEqual([]);
  expect(await run("--windows", "--prefix", "use:")).toHaveLength(3);
  expect(stderr.mock.calls).toEqual([[expect.stringMatching(/^No windows .* KEEP/)]]);
  stderr.mockRestore();
  await expect(run("--customer", "{a}")).rejects.toThrow("--customer requires --windows");
  await expect(run("--windows", "--customer", "")).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  await expect(run("--windows", "--after", "soon")).rejects.toThrow("AFTER takes");
  // A proxy may end its reply in good order although the node has died.
  const whole = readFileSync(file, "utf8");
  vi.spyOn(globalThis, "fetch").mockResolvedValue(new Response(whole.replace(/.*\n$/, "")));
  await expect(run("--windows")).rejects.toThrow("was cut off before its last row");
  expect(readFileSync(file, "utf8")).toBe(whole);
});

test.each([
  ["recount", recountCommand, ["--repair", "--file-is-current", "--recheck-seconds", "0"]],
  ["import", importCommand, []],
])("%s reads an apostrophe that may be from 1.0.0 only as it is told to", async (name, command, words) => {
  const file = path.join(root, `${name}.csv`);
  writeFileSync(file, `${csvHeader}'=${name},5,,,,,,\n`);
  vi.spyOn(process.stderr, "write").mockReturnValue(true);
  const run = (...flags) =>
    printedBy(() => command().parseAsync([file, ...endpoint, ...words, ...flags], { from: "user" }));
  const existing = async () => {
    const keys = [`'=${name}`, `=${name}`];
    return await Promise.all(keys.map((key) => RawConnection.askOnce(node.endpoints.resp.port, "EXISTS", key)));
  };
  await expect(run()).rejects.toThrow(name === "recount" ? "--verbatim" : undefined);
  expect(await existing()).toEqual([0, 0]);
  await run("--verbatim");
  expect(await existing()).toEqual([1, 0]);
  await run("--no-verbatim");
  expect(await existing()).toEqual([1, 1]);
});

test("status names a lag of the archive of more than a minute", async () => {
  const archive = vi.spyOn(ServerArchive.prototype, "status", "get");
  const restorable = { restorableUntilMs: 0, lastBackupMs: 0, readAgoMs: 0, problem: null };
  const printed = (): Promise<string> => printedBy(() => statusCommand().parseAsync(endpoint, { from: "user" }));
  archive.mockReturnValue({ ...restorable, lagMs: 60_000 });
  expect(await printed()).toMatch(/^The server is healthy/);
  archive.mockReturnValue({ ...restorable, lagMs: 61_000 });
  await expect(printed()).rejects.toThrow("needs attention. The archive is 61 s behind");
  archive.mockRestore();
});

test("status fails while the node refuses requests for full memory or damage", async () => {
  const alarm = { name: "capacity", failures: 1, lastError: "the memory is full", failingMs: 0, needsAttention: true };
  const controllers = vi.spyOn(ControllerMonitor.prototype, "status", "get").mockReturnValue([alarm]);
  onTestFinished(() => controllers.mockRestore());
  const printed = printedBy(() => statusCommand().parseAsync(endpoint, { from: "user" }));
  await expect(printed).rejects.toThrow("the memory is full");
});
