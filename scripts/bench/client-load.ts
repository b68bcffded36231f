/**
 * Runs callers in a closed loop in one Node.js process, through one of the clients in ./clients. The benchmark starts
 * it as a child, and it prints one line of JSON. At the end it reads all counters: their sum must be the number of
 * acknowledged increments, plus at most those with an unknown outcome.
 */
import { parseArgs } from "node:util";
import { SeededRandom } from "@quipu/core";
import { UnknownOutcome } from "./clients/counting-client.ts";
import { chooser } from "./clients/key-choice.ts";
import { clientKinds, openClient } from "./clients/open-client.ts";
import type { LoadReport } from "./load-report.ts";
import { cpuSecondsOf } from "./process-usage.ts";

const { values } = parseArgs({
  options: {
    client: { type: "string", default: "sdk" },
    ports: { type: "string", default: "7379" },
    callers: { type: "string", default: "64" },
    keys: { type: "string", default: "1" },
    choice: { type: "string", default: "uniform" },
    seconds: { type: "string", default: "3" },
    "warm-up": { type: "string", default: "0.5" },
    prefix: { type: "string", default: "bench" },
    /** Processes of the servers whose CPU time is measured, from the first call to the last reply. */
    pids: { type: "string", default: "" },
  },
});

const kind = clientKinds.find((name) => name === values.client);
if (kind === undefined) throw new Error(`--client: one of ${clientKinds.join(", ")}`);
const callers = Number(values.callers);
const keyCount = Number(values.keys);
const keys = Array.from({ length: keyCount }, (_, index) => `${values.prefix}:${String(index).padStart(8, "0")}`);
const choose = chooser(values.choice === "zipf" ? "zipf" : "uniform", keyCount, new SeededRandom(7));
const client = await openClient(kind, values.ports.split(",").map(Number), callers);

/** A single caller makes few calls; with many callers, a sample is enough. */
const latencySampleEvery = callers === 1 ? 1 : 16;

/** After an error, an immediate retry would not help. */
const pauseAfterErrorMs = 10;

async function sum(): Promise<bigint> {
  let total = 0n;
  for (let at = 0; at < keys.length; at += 1000) {
    for (const value of await client.read(keys.slice(at, at + 1000))) total += value;
  }
  return total;
}

const pids = values.pids === "" ? [] : values.pids.split(",").map(Number);
const before = await sum();
const cpuSecondsBefore = await cpuSecondsOf(pids);
const latenciesMs: number[] = [];
let acknowledged = 0;
let unknown = 0;
let refused = 0;
let firstError: string | undefined;
const startMs = performance.now() + Number(values["warm-up"]) * 1000;
const seconds = Number(values.seconds);
const endMs = startMs + seconds * 1000;
let counted = 0;

async function caller(): Promise<void> {
  for (;;) {
    const begunMs = performance.now();
    if (begunMs >= endMs) return;
    try {
      await client.increment(keys[choose()] as string);
    } catch (error) {
      if (error instanceof UnknownOutcome) unknown += 1;
      else refused += 1;
      firstError ??= String(error instanceof UnknownOutcome ? error.cause : error);
      await new Promise((resolve) => setTimeout(resolve, pauseAfterErrorMs));
      continue;
    }
    acknowledged += 1;
    const nowMs = performance.now();
    // Count every call that is acknowledged within the window, whenever it began: calls to a slow store may last longer
    // than the test.
    if (nowMs >= startMs && nowMs < endMs) {
      counted += 1;
      if (counted % latencySampleEvery === 0) latenciesMs.push(nowMs - begunMs);
    }
  }
}

await Promise.all(Array.from({ length: callers }, caller));
const serverCpuSeconds = (await cpuSecondsOf(pids)) - cpuSecondsBefore;
const added = Number((await sum()) - before);
await client.close();
latenciesMs.sort((left, right) => left - right);
const quantile = (share: number): number => latenciesMs[Math.floor(latenciesMs.length * share)] ?? Number.NaN;
const report: LoadReport = {
  requestsPerSecond: counted / seconds,
  p50Ms: quantile(0.5),
  p99Ms: quantile(0.99),
  acknowledged,
  unknown,
  refused,
  added,
  serverCpuSeconds,
  firstError,
};
// Some clients keep a connection open for a while after they are closed.
process.stdout.write(`${JSON.stringify(report)}\n`, () => process.exit(0));
