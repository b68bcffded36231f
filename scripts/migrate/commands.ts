/** Runs the commands of a migration: the old build's restore, and today's server and import. */
import { type ChildProcess, spawn, type StdioOptions } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import path from "node:path";
import { invalidConfiguration } from "@quipu/core";
import { type Commit, commandOf } from "./builds.ts";
import type { Exported } from "./write-export.ts";

const quipu = path.resolve(import.meta.dirname, "../../packages/server/bin/quipu");
const running = new Set<ChildProcess>();

process.on("exit", () => {
  for (const child of running) child.kill("SIGKILL");
});

function start(command: string, words: readonly string[], stdio: StdioOptions, own: object = {}): ChildProcess {
  // These variables could name the datastore, the archive or the peers of a cluster.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("QUIPU_")));
  const child = spawn(command, words, { env: { ...env, ...own }, stdio });
  running.add(child);
  return child.on("exit", () => running.delete(child));
}

async function succeeds(child: ChildProcess): Promise<boolean> {
  return (await once(child, "close"))[0] === 0;
}

/** Restores a backup with the build that has made it. Its report says which moment that is, and which counters jump. */
export async function restoreOld(commit: Commit, words: readonly string[]): Promise<void> {
  if (!(await succeeds(start(commandOf(commit), ["restore", ...words], "inherit"))))
    throw invalidConfiguration(`quipu restore of commit ${commit} has failed. Give its options to npm run migrate`);
}

/**
 * Imports a complete export into a new server on `directory`, and stops that. The directory remembers that a login is
 * required, and takes the operator's secret at its next start.
 */
export async function importInto(directory: string, file: string, { shardCount, needsLogin }: Exported): Promise<void> {
  const secret = needsLogin ? randomBytes(32).toString("hex") : undefined;
  const ports = ["resp", "http", "cluster"].flatMap((name) => [`--${name}-port`, "0"]);
  const flags = ["--data", directory, "--shards", String(shardCount), "--log-level", "error", ...ports];
  const server = start(quipu, ["start", ...flags], ["ignore", "pipe", "inherit"], { QUIPU_ADMIN_SECRET: secret });
  const stopped = succeeds(server);
  const ready = new Promise<string>((resolve) => {
    let output = "";
    server.stdout?.on("data", (chunk: Buffer) => {
      const address = /is ready: .*HTTP (\S+),/.exec((output += chunk.toString()))?.[1];
      if (address !== undefined) resolve(address);
    });
  });
  const address = await Promise.race([ready, stopped]);
  const words = ["import", file, "--format", "jsonl", "--users", "keep", "--endpoint", `http://${address}`];
  const isImported =
    typeof address === "string" && (await succeeds(start(quipu, words, "inherit", { QUIPU_TOKEN: secret })));
  server.kill("SIGTERM");
  if (!(await stopped) || !isImported)
    throw invalidConfiguration(`the import has failed. The export is complete, and any cluster can import it: ${file}`);
}
