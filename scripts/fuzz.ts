/**
 * `npm run fuzz`: runs generated commands on nodes in this process, and on redis-server if it is installed
 * (docs/testing.md). It goes on after a failure, and prints the first failure of each kind, shrunk. Then the exit code
 * is 1.
 */
import { randomInt } from "node:crypto";
import { writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { Coverage } from "../packages/e2e/test/fuzz/coverage.ts";
import { differencesPage, differencesPageUrl } from "../packages/e2e/test/fuzz/differences-page.ts";
import { generate, modeOf } from "../packages/e2e/test/fuzz/generator.ts";
import { startRedisPeer } from "../packages/e2e/test/fuzz/redis-peer.ts";
import { runScenario } from "../packages/e2e/test/fuzz/run.ts";
import { report, shrink } from "../packages/e2e/test/fuzz/shrink.ts";
import { readStoredRuns, writeStoredRuns } from "../packages/e2e/test/fuzz/stored-logs.ts";
import { startWatchdog } from "../packages/e2e/test/fuzz/watchdog.ts";

const usage = `npm run fuzz -- --minutes 30           fresh seeds for this long; by default one minute
npm run fuzz -- --seed 17              one scenario
npm run fuzz -- --seed 17 --minutes 2  the seeds from 17 on
npm run fuzz -- --mode tight           only the seeds of one mode: usual, redis, large or tight
npm run fuzz -- --no-shrink            prints the last commands before a failure instead of shrinking it, which is faster
npm run fuzz -- --write-page           only writes docs/reference/differences.md
npm run fuzz -- --write-logs           only writes the stored logs again (docs/testing.md#stored-logs)
npm run fuzz -- --write-logs --meaning-changed    the same, although the old ones no longer replay`;

const print = (text: string): void => void process.stdout.write(`${text}\n`);

const { values } = parseArgs({
  options: {
    seed: { type: "string" },
    mode: { type: "string" },
    minutes: { type: "string" },
    "no-shrink": { type: "boolean" },
    "write-page": { type: "boolean" },
    "write-logs": { type: "boolean" },
    "meaning-changed": { type: "boolean" },
    help: { type: "boolean", short: "h" },
  },
});
if (values.help === true) {
  print(usage);
  process.exit(0);
}
if (values["write-page"] === true) {
  writeFileSync(differencesPageUrl, differencesPage());
  process.exit(0);
}
if (values["write-logs"] === true) {
  print(`${await writeStoredRuns(values["meaning-changed"] === true ? [] : readStoredRuns())} bytes`);
  process.exit(0);
}
const firstSeed = Number(values.seed ?? randomInt(1, 2 ** 30));
const minutes = Number(values.minutes ?? (values.seed === undefined ? 1 : 0));
if (!Number.isSafeInteger(firstSeed) || firstSeed < 0 || !(minutes >= 0)) {
  print("--seed takes a whole number, and --minutes a number, both at least 0");
  process.exit(2);
}
const isWanted = (seed: number): boolean => values.mode === undefined || modeOf(seed) === values.mode;
if (!Array.from({ length: 32 }, (_, seed) => seed).some(isWanted)) {
  print("--mode takes usual, redis, large or tight");
  process.exit(2);
}

const redis = await startRedisPeer();
if (redis === undefined) print("redis-server 7.0 is not installed, so nothing is compared with Redis");
print(`seeds from ${firstSeed} on`);
const coverage = new Coverage();
const seedsByKind = new Map<string, number[]>();
const endMs = performance.now() + minutes * 60_000;
let seed = firstSeed;
let scenarios = 0;
startWatchdog(() => `a request of seed ${seed}`);
try {
  do {
    while (!isWanted(seed)) seed += 1;
    scenarios += 1;
    const scenario = generate(seed);
    const failed = await runScenario(scenario, { redis, coverage });
    if (failed !== undefined) {
      const seeds = seedsByKind.get(failed.failure.kind) ?? [];
      seedsByKind.set(failed.failure.kind, [...seeds, seed]);
      const short = { ...failed, transcript: failed.transcript.slice(-7) };
      if (seeds.length === 0) {
        print(`\n${report(seed, values["no-shrink"] === true ? short : await shrink(scenario, failed, { redis }))}`);
      }
    }
    seed += 1;
  } while (performance.now() < endMs);
} finally {
  await redis?.stop();
}

print(`\n${scenarios} scenarios:\n${coverage.summary.join("\n")}`);
if (minutes > 0 && coverage.missing.length > 0) print(`never happened: ${coverage.missing.join(", ")}`);
for (const [kind, seeds] of seedsByKind)
  print(`FAILED ${seeds.length} times: ${kind} (seeds ${seeds.slice(0, 3).join(", ")})`);
if (seedsByKind.size === 0) print("no failure");
process.exitCode = seedsByKind.size === 0 ? 0 : 1;
