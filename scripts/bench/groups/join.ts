/** Group `join`: the peak and final memory of a node that joins a cluster with many counters. */
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePorts, TemporaryDirectory } from "@quipu/processes";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { cpuSecondsOf, highestMegabytes, residentMegabytes } from "../process-usage.ts";
import { type BenchOptions, print } from "../report.ts";
import { fill, sixteenByteKey } from "../sizes.ts";

const counters = 2_000_000;
const startTimeoutMs = 600_000;

export async function benchmarkJoin({ scale }: BenchOptions): Promise<void> {
  const count = Math.round(counters * scale);
  const directory = new TemporaryDirectory("bench");
  const secret = path.join(directory.path, "secret");
  writeFileSync(secret, randomBytes(32).toString("hex"), { mode: 0o600 });
  const [first = 0, second = 0] = await freePorts(2);
  const node = (name: string, peerPort: number, ...more: readonly string[]): Promise<ChildServer> =>
    ChildServer.start({
      dataDirectory: path.join(directory.path, name),
      startTimeoutMs,
      extraArguments: ["--cluster-secret-file", secret, "--peer-port", `${peerPort}`, ...more],
    });
  const servers: ChildServer[] = [];
  try {
    const old = await node("old", first);
    servers.push(old);
    await fill(old.respPort, count, (index) => `INCR ${sixteenByteKey(index)}\r\n`);
    const startedMs = performance.now();
    const joined = await node("joined", second, "--join", `127.0.0.1:${first}`);
    const seconds = (performance.now() - startedMs) / 1000;
    servers.push(joined);
    const found = await RawConnection.askOnce(joined.respPort, "DBSIZE");
    if (found !== count) throw new Error(`the new node has ${JSON.stringify(found)} counters instead of ${count}`);
    const pid = joined.pid ?? 0;
    const [highest, afterwards] = [await highestMegabytes(pid), await residentMegabytes(pid)];
    const cpuSeconds = await cpuSecondsOf([pid]);
    print(`\n### A node joins a cluster with ${count} counters\n`);
    print("| highest memory | memory afterwards | time | processor time |\n|--:|--:|--:|--:|");
    print(
      `| ${highest.toFixed(0)} MB | ${afterwards.toFixed(0)} MB | ${seconds.toFixed(1)} s | ${cpuSeconds.toFixed(1)} s |`,
    );
  } finally {
    for (const server of servers) server.killNow();
    directory.remove();
  }
}
