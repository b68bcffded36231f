/**
 * Builds, runs tests, and prints `N passed, N failed` at the end (with `, N skipped` if any were), counting single
 * tests.
 *
 * - `npm test` runs the quick tests at a tenth of their effort, and checks their processor time (test/times.ts).
 * - `npm run test:deep` runs the slow tests at a tenth, then the core of the deep tests at full effort (test/plan.ts).
 *   Slow tests and simulations run on the current long-term release of Node.js, on which simulations are faster.
 *   Real processes run on the version of the container image, except for a few on the installed one, which in CI is
 *   the oldest supported.
 * - `npm run test:all` runs every test at full effort, on the long-term release.
 *
 * `TEST_NODE=24` runs all tests of any of the three on that version.
 *
 * Arguments go to vitest and select from all tests: `npm test -- packages/log -t "torn tail"`. The build comes first,
 * because the tests run on it.
 */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { availableParallelism, constants, setPriority, tmpdir } from "node:os";
import path from "node:path";
import { imageNode, longTermNode, nodeDirectory } from "./test/node-versions.ts";
import { deepFiles, isCore, onInstalledNode, testFiles } from "./test/plan.ts";
import { type FileTime, overBudget, timeTable } from "./test/times.ts";

/** The part of vitest's JSON report that we count. */
interface Report {
  readonly testResults: readonly {
    readonly name: string;
    readonly status: "passed" | "failed";
    readonly message: string;
    readonly assertionResults: readonly {
      readonly status: string;
      readonly fullName: string;
      readonly failureMessages: readonly string[] | null;
    }[];
  }[];
}

interface Totals {
  readonly passed: number;
  /** One line for each failure. */
  readonly failed: readonly string[];
  /** The names of the tests that did not run. */
  readonly skipped: readonly string[];
}

interface Run {
  /** The arguments for vitest. */
  readonly args: readonly string[];
  /** True if the run has a lower priority and runs beside another one. */
  readonly isInBackground?: boolean;
  /** Replaces `TEST_EFFORT` for this run. */
  readonly effort?: string;
  /** Replaces `PATH`, and with it the version of Node.js. */
  readonly searchPath?: string | undefined;
}

const nothing: Totals = { passed: 0, failed: [], skipped: [] };
const root = path.resolve(import.meta.dirname, "..");
const tool = (name: string): string => path.join(root, "node_modules", ".bin", name);

/**
 * Counts tests. A file that failed without a failed test (because it did not load, or a hook threw) counts as one
 * failure.
 */
function count(report: Report): Totals {
  const tests = report.testResults.flatMap((file) => file.assertionResults);
  const passed = tests.filter(({ status }) => status === "passed").length;
  const failed = report.testResults.flatMap(({ name, status, message, assertionResults }) => {
    const file = path.relative(root, name);
    const lines = assertionResults
      .filter((test) => test.status === "failed")
      .map(({ fullName, failureMessages }) => `${file} > ${fullName}: ${inOneLine(failureMessages?.[0] ?? "")}`);
    return status === "failed" && lines.length === 0 ? [`${file}: ${inOneLine(message)}`] : lines;
  });
  const skipped = tests.filter(({ status }) => status !== "passed" && status !== "failed");
  return { passed, failed, skipped: skipped.map(({ fullName }) => fullName) };
}

/** Shortens an error to its message and the first places of its stack. */
function inOneLine(error: string): string {
  return error.replaceAll(root, "").replaceAll(/\s+/g, " ").slice(0, 600);
}

/** Runs vitest. A failure outside of all tests (an unhandled rejection, no test found) counts as one. */
async function runTests(options: Run, reportFile: string, isFirst: boolean): Promise<Totals> {
  const { args, isInBackground, effort, searchPath } = options;
  const reporters = ["--reporter=default", "--reporter=json", `--outputFile.json=${reportFile}`];
  // The default leaves one core to others: on two cores everything would run one after another.
  const workers = args.some((arg) => arg.startsWith("--maxWorkers")) ? [] : ["--maxWorkers=100%"];
  // On a terminal, two runs would draw their progress over each other.
  const stdout = isFirst ? "inherit" : "pipe";
  // A run in the background gets only the processor time that the others leave, so the usual timeouts don't apply.
  const patience = isInBackground ? ["--testTimeout=1800000"] : [];
  const run = spawn(tool("vitest"), ["run", ...workers, ...patience, ...reporters, ...args], {
    cwd: root,
    env: { ...process.env, ...(effort && { TEST_EFFORT: effort }), ...(searchPath && { PATH: searchPath }) },
    stdio: ["inherit", stdout, "inherit"],
  });
  run.stdout?.pipe(process.stdout, { end: false });
  if (isInBackground && run.pid !== undefined) setPriority(run.pid, constants.priority.PRIORITY_BELOW_NORMAL);
  const [exitCode] = (await once(run, "close")) as [number | null];
  const totals = readTotals(reportFile) ?? nothing;
  return exitCode !== 0 && totals.failed.length === 0
    ? { ...totals, failed: [`vitest ${args[0]} ended with code ${exitCode}, but no test failed; see its output above`] }
    : totals;
}

function readTotals(reportFile: string): Totals | undefined {
  try {
    return count(JSON.parse(readFileSync(reportFile, "utf8")) as Report);
  } catch {
    return undefined; // vitest was killed or refused its arguments, and has printed why.
  }
}

function readTimes(file: string): FileTime[] {
  const lines = existsSync(file) ? readFileSync(file, "utf8").trimEnd().split("\n") : [];
  return lines.map((line) => JSON.parse(line) as FileTime);
}

/** Returns a `PATH` in which `node` has this major version. */
function searchPathFor(major: number): string {
  return [nodeDirectory(root, major), process.env["PATH"]].join(path.delimiter);
}

/** Like `searchPathFor`, but undefined if `TEST_NODE` has chosen a version or, outside CI, if this one can't be installed. */
function preferredPath(major: number): string | undefined {
  try {
    return process.env["TEST_NODE"] ? undefined : searchPathFor(major);
  } catch (error) {
    if (process.env["CI"]) throw error;
    console.log(`${(error as Error).message} The tests run on Node.js ${process.versions.node} instead.`);
    return undefined;
  }
}

/**
 * Returns the runs of vitest, in steps whose runs go side by side. Tests of real processes wait half of their time, for
 * elections and timeouts. The other tests use that time, at a lower priority, so they do not slow those processes.
 */
function chooseRuns(depth: string, args: readonly string[]): readonly (readonly Run[])[] {
  const quick = ["--project=quick", "--project=isolated"];
  if (args.length > 0) return [[{ args }]];
  if (depth === "--all") {
    const others = ["--project=simulations", "--project=slow", ...quick];
    return [[{ args: ["--project=processes"] }, { args: others, isInBackground: true }]];
  }
  if (depth === "--quick") return [[{ args: quick }]];
  const coreFiles = deepFiles(root).filter(isCore);
  const early = coreFiles.filter((file) => onInstalledNode.test(file));
  const files = coreFiles.filter((file) => !early.includes(file));
  const otherSlowFiles = testFiles(root).filter((file) => file.endsWith(".slow.test.ts") && !files.includes(file));
  const searchPath = preferredPath(longTermNode);
  // Slow tests wait a fifth of their time, which a further worker uses.
  const workers = `--maxWorkers=${availableParallelism() + 1}`;
  return [
    [
      { args: ["--project=slow", workers, ...otherSlowFiles], effort: "0.1", searchPath },
      { args: ["--project=processes", "--maxWorkers=1", ...early] },
    ],
    [
      { args: ["--project=processes", ...files], searchPath: preferredPath(imageNode(root)) },
      { args: ["--project=simulations", "--project=slow", ...quick, ...files], isInBackground: true, searchPath },
    ],
  ];
}

async function main(depth: string, args: readonly string[], directory: string): Promise<Totals> {
  const timesFile = path.join(directory, "times");
  Object.assign(process.env, { TEST_BUILT: "1", TEST_TIMES: timesFile });
  const major = process.env["TEST_NODE"] ?? (depth === "--all" ? longTermNode : undefined);
  if (major) process.env["PATH"] = searchPathFor(Number(major));
  const isBudgeted = depth === "--quick" && args.length === 0 && process.env["TEST_EFFORT"] === undefined;
  if (depth !== "--quick") process.env["TEST_EFFORT"] ??= "1";
  if (depth === "--all") process.env["TEST_ALL"] = "1"; // Adds the libraries of other languages.

  const build = spawnSync("npm", ["run", "--silent", "build"], { cwd: root, stdio: "inherit" });
  if (build.status !== 0) return { ...nothing, failed: ["the build"] };
  const runs: Totals[] = [];
  for (const step of chooseRuns(depth, args)) {
    const reportFile = (at: number): string => path.join(directory, `report-${runs.length + at}.json`);
    runs.push(...(await Promise.all(step.map((run, at) => runTests(run, reportFile(at), at === 0)))));
  }
  const times = readTimes(timesFile);
  const problems = isBudgeted ? overBudget(times) : [];
  const skipped = runs.flatMap((run) => run.skipped);
  // With arguments, these would be the tests that the arguments leave out.
  if (args.length === 0) for (const name of skipped) console.log(`skipped: ${name}`);
  console.log(timeTable(times, isBudgeted ? 10 : times.length));
  const passed = runs.reduce((total, run) => total + run.passed, 0);
  return { passed, failed: [...runs.flatMap((run) => run.failed), ...problems], skipped };
}

const directory = mkdtempSync(path.join(tmpdir(), "quipu-test-"));
try {
  const { passed, failed, skipped } = await main(process.argv[2] ?? "--quick", process.argv.slice(3), directory);
  // They come last, because the page of a CI run may show only the end of the output.
  for (const failure of failed) console.log(`FAILED ${failure}`);
  console.log(
    `\n${passed} passed, ${failed.length} failed${skipped.length === 0 ? "" : `, ${skipped.length} skipped`}`,
  );
  process.exitCode = failed.length === 0 ? 0 : 1;
} finally {
  rmSync(directory, { recursive: true, force: true });
}
