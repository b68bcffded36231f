/**
 * Group `start`: the sizes of the two npm packages, and how long the packed server takes to answer its first command.
 */
import path from "node:path";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, statSync } from "node:fs";
import { freePorts, TemporaryDirectory } from "@quipu/processes";
import { RawConnection, RawError } from "@quipu/testkit/raw-connection";
import { type Spread, spread } from "../pairs.ts";
import { type BenchOptions, print } from "../report.ts";
import { fill, sixteenByteKey } from "../fill.ts";

const root = path.resolve(import.meta.dirname, "../../..");
const release = path.join(root, "release");
/**
 * The pause between connection attempts. A refused connection fails immediately, so this leaves the server some
 * processor time.
 */
const retryMs = 2;
const startMsMax = 60_000;
const counters = 100_000;

export async function benchmarkStart({ pairs }: BenchOptions): Promise<void> {
  execFileSync(process.execPath, ["--import", "tsx", "scripts/packages.ts"], { cwd: root });
  print("\n### Packages\n\n| package | to download | installed |\n|---|--:|--:|");
  for (const name of ["quipudb", "quipudb-client"]) {
    const tarball = readdirSync(release).find((file) => new RegExp(`^${name}-\\d.*\\.tgz$`).test(file)) ?? "";
    print(
      `| \`${name}\` | ${kilobytes(sizeOf(path.join(release, tarball)))} | ${kilobytes(sizeOf(path.join(release, name)))} |`,
    );
  }
  print(
    "\n### Start\n\n| `quipu start` until the reply to the first `INCR`, ms | median (range) | target |\n|---|--:|--:|",
  );
  const directory = new TemporaryDirectory("bench");
  try {
    const empty: number[] = [];
    for (let run = 0; run <= pairs; run++) empty.push(await start(path.join(directory.path, `empty-${run}`)));
    print(`| empty directory | ${milliseconds(spread(empty.slice(1)))} | < 500 |`);
    const data = path.join(directory.path, "full");
    const full = [await start(data, (port) => fill(port, counters, (index) => `INCR ${sixteenByteKey(index)}\r\n`))];
    for (let run = 0; run < pairs; run++) full.push(await start(data));
    print(`| 100,000 counters | ${milliseconds(spread(full.slice(1)))} | < 500 |`);
  } finally {
    directory.remove();
  }
}

/** Starts the server, calls `use` after its first reply, and stops it. Returns the milliseconds until that reply. */
async function start(data: string, use?: (port: number) => Promise<void>): Promise<number> {
  const [resp = 0, http = 0, cluster = 0] = await freePorts(3);
  const ports = ["--resp-port", `${resp}`, "--http-port", `${http}`, "--cluster-port", `${cluster}`];
  const startedMs = performance.now();
  const server = spawn(path.join(release, "quipudb/bin/quipu"), ["start", "--data", data, ...ports], {
    stdio: "ignore",
  });
  const exited = once(server, "exit");
  try {
    for (;;) {
      const reply = await RawConnection.askOnce(resp, "INCR", "first").catch(() => undefined);
      if (reply !== undefined && !(reply instanceof RawError)) break;
      if (performance.now() - startedMs > startMsMax) throw new Error(`no reply within ${startMsMax} ms`);
      await new Promise((resolve) => setTimeout(resolve, retryMs));
    }
    const elapsedMs = performance.now() - startedMs;
    await use?.(resp);
    return elapsedMs;
  } finally {
    server.kill("SIGTERM");
    await exited;
  }
}

function sizeOf(file: string): number {
  const stats = statSync(file);
  if (!stats.isDirectory()) return stats.size;
  return readdirSync(file).reduce((sum, name) => sum + sizeOf(path.join(file, name)), 0);
}

const kilobytes = (bytes: number): string => `${(bytes / 1000).toFixed(0)} kB`;
const milliseconds = ({ minimum, median, maximum }: Spread): string =>
  `${median.toFixed(0)} (${minimum.toFixed(0)}–${maximum.toFixed(0)})`;
