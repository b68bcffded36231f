/** Runs a load in a separate process, and checks the counters. */
import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { KeyChoice } from "./clients/key-choice.ts";
import type { ClientKind } from "./clients/open-client.ts";

export interface LoadReport {
  readonly requestsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The number of acknowledged calls. Like the other counts, it includes the warm-up. */
  readonly acknowledged: number;
  /** Calls that failed and may have been applied. */
  readonly unknown: number;
  /** Calls that failed and were certainly not applied. */
  readonly refused: number;
  /** The growth of the counters, read at the end. */
  readonly added: number;
  /** CPU time of the given servers and their children, from the first call to the last reply. */
  readonly serverCpuSeconds: number;
  readonly firstError?: string | undefined;
}

export interface ClientLoad {
  readonly client: ClientKind;
  readonly ports: readonly number[];
  readonly callers: number;
  readonly keys: number;
  readonly choice?: KeyChoice;
  readonly seconds: number;
  /** The time before the measurement begins. By default, half a second. */
  readonly warmUpSeconds?: number;
  /** The prefix of all keys. By default, each kind of load has its own. */
  readonly prefix?: string;
  /** Processes of the servers whose CPU time is measured. */
  readonly pids?: readonly number[];
}

const program = fileURLToPath(new URL("./client-load.ts", import.meta.url));

/**
 * Runs a load. Throws if the counters differ from the acknowledged increments, or if the SDK or a Redis client got any
 * error.
 */
export async function runLoad(load: ClientLoad): Promise<LoadReport> {
  const choice = load.choice ?? "uniform";
  const prefix = load.prefix ?? `${load.client}${load.callers}x${load.keys}${choice}`;
  const { stdout } = await promisify(execFile)(process.execPath, [
    ...["--conditions=@quipu/source", "--import", "tsx", program],
    ...["--client", load.client, "--ports", load.ports.join(",")],
    ...["--callers", String(load.callers), "--keys", String(load.keys), "--choice", choice],
    ...["--seconds", String(load.seconds), "--warm-up", String(load.warmUpSeconds ?? 0.5), "--prefix", prefix],
    ...["--pids", (load.pids ?? []).join(",")],
  ]);
  const report = JSON.parse(stdout) as LoadReport;
  const { acknowledged, unknown, refused, added } = report;
  if (added < acknowledged || added > acknowledged + unknown) {
    throw new Error(`${load.client}: counters grew by ${added}; ${acknowledged} acknowledged, ${unknown} unknown`);
  }
  const errors = unknown + refused;
  if (errors > 0) {
    const what = `${load.client}: ${unknown} unknown and ${refused} refused of ${acknowledged}: ${report.firstError}`;
    if (load.client === "sdk" || load.client === "ioredis") throw new Error(what);
    process.stderr.write(`${what}\n`);
  }
  return report;
}
