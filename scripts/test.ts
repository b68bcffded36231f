/**
 * Builds, runs tests, and prints `N passed, N failed` at the end (with `, N skipped` if any were), counting single tests.
 *
 * - `npm test` runs the fast tests.
 * - `npm run test:deep` runs cells of real processes, real services, deliberate bugs, and some new seeds.
 * - `npm run test:all` runs both, with all new seeds, and the long tests of vitest.config.ts.
 *
 * Arguments go to vitest and select from all tests: `npm test -- packages/log -t "torn tail"`.
 * The build comes first, because end-to-end tests start the real server from dist.
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { constants, setPriority, tmpdir } from "node:os";
import path from "node:path";

/** The part of vitest's JSON report that we count. */
interface Report {
  readonly testResults: readonly {
    readonly status: "passed" | "failed";
    readonly assertionResults: readonly { readonly status: string }[];
  }[];
}

interface Totals {
  readonly passed: number;
  readonly failed: number;
  readonly skipped: number;
}

interface Run {
  /** For vitest. */
  readonly args: readonly string[];
  /** It runs at a lower priority, beside another one. */
  readonly isInBackground: boolean;
}

const nothing: Totals = { passed: 0, failed: 0, skipped: 0 };
const root = path.resolve(import.meta.dirname, "..");
const tool = (name: string): string => path.join(root, "node_modules", ".bin", name);

/** Counts tests. A file that failed without a failed test (because it did not load, or a hook threw) counts as one failure. */
function count(report: Report): Totals {
  const statuses = report.testResults.flatMap((file) => file.assertionResults.map((test) => test.status));
  const brokenFiles = report.testResults.filter(
    (file) => file.status === "failed" && !file.assertionResults.some((test) => test.status === "failed"),
  ).length;
  const passed = statuses.filter((status) => status === "passed").length;
  const failed = statuses.filter((status) => status === "failed").length;
  return { passed, failed: failed + brokenFiles, skipped: statuses.length - passed - failed };
}

/** Runs vitest. A failure outside of all tests (an unhandled rejection, no test found) counts as one. */
async function runTests({ args, isInBackground }: Run): Promise<Totals> {
  const directory = mkdtempSync(path.join(tmpdir(), "quipu-test-"));
  const reportFile = path.join(directory, "report.json");
  try {
    const reporters = ["--reporter=default", "--reporter=json", `--outputFile.json=${reportFile}`];
    // On a terminal, two runs would draw their progress over each other.
    const stdout = isInBackground ? "pipe" : "inherit";
    const run = spawn(tool("vitest"), ["run", "--maxWorkers=100%", ...reporters, ...args], {
      cwd: root,
      stdio: ["inherit", stdout, "inherit"],
    });
    run.stdout?.pipe(process.stdout, { end: false });
    if (isInBackground && run.pid !== undefined) setPriority(run.pid, constants.priority.PRIORITY_BELOW_NORMAL);
    const [exitCode] = (await once(run, "close")) as [number | null];
    const totals = readTotals(reportFile) ?? nothing;
    return exitCode !== 0 && totals.failed === 0 ? { ...totals, failed: 1 } : totals;
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

function readTotals(reportFile: string): Totals | undefined {
  try {
    return count(JSON.parse(readFileSync(reportFile, "utf8")) as Report);
  } catch {
    return undefined; // vitest was killed or refused its arguments, and has printed why.
  }
}

/**
 * The runs of vitest, which go side by side. Tests of real processes wait half of their time, for elections and timeouts. Simulations
 * use that time, at a lower priority, so they do not slow those processes.
 */
function chosen([depth, ...args]: readonly string[]): readonly Run[] {
  const deep = ["--project=processes", "--project=simulations"];
  if (args.length > 0 || depth === "--all") {
    return [{ args: depth === "--deep" ? [...deep, ...args] : args, isInBackground: false }];
  }
  if (depth === "--quick") return [{ args: ["--project=quick", "--project=fake-time"], isInBackground: false }];
  return deep.map((project, at) => ({ args: [project], isInBackground: at > 0 }));
}

async function main(): Promise<number> {
  if (process.argv[2] === "--all") process.env["TEST_ALL"] = "1"; // The tests with new seeds read it.
  const build = spawnSync("npm", ["run", "--silent", "build"], { cwd: root, stdio: "inherit" });
  const runs =
    build.status === 0 ? await Promise.all(chosen(process.argv.slice(2)).map(runTests)) : [{ ...nothing, failed: 1 }];
  const sum = (name: keyof Totals): number => runs.reduce((total, run) => total + run[name], 0);
  const skipped = sum("skipped") === 0 ? "" : `, ${sum("skipped")} skipped`;
  console.log(`\n${sum("passed")} passed, ${sum("failed")} failed${skipped}`);
  return sum("failed") === 0 ? 0 : 1;
}

process.exitCode = await main();
