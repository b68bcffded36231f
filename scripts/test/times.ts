/** Measures the processor time of test files, and checks the budget that keeps `npm test` quick. */
import { readProc } from "./leftovers.ts";

export interface FileTime {
  /** The path from the root of the repository. */
  readonly file: string;
  /** The processor time of the file's tests and hooks and of the processes that they started, without its imports. */
  readonly seconds: number;
  readonly wallSeconds: number;
  /** The result of `timeProbe` after the file. */
  readonly probeMs: number;
}

/**
 * The limits hold on a machine where the probe takes `probeMs`, and grow on a slower one. A file should take 3 s at
 * most. The limit is higher, because the file that first runs a part of the product also pays for compiling it.
 */
export const budget = { fileSeconds: 8, totalSeconds: 240, probeMs: 2.5 } as const;

/** Returns the processor time of this process and, on Linux, of its children that have ended. */
export function processorSeconds(): number {
  const { user, system } = process.cpuUsage();
  // Fields 16 and 17 of proc_pid_stat(5), in hundredths of a second. The name in field 2 may contain spaces.
  const [childUser = 0, childSystem = 0] = readProc("self/stat").split(") ").at(-1)?.split(" ").slice(13, 15) ?? [];
  return (user + system) / 1e6 + (Number(childUser) + Number(childSystem)) / 100;
}

const probeText = JSON.stringify(Array.from({ length: 2_000 }, (_, at) => ({ at, name: `counter ${at}` })));

/**
 * Returns the processor milliseconds that a fixed piece of work takes now. The work is native code, so it needs no
 * warm-up.
 */
export function timeProbe(): number {
  const before = process.cpuUsage();
  JSON.stringify(JSON.parse(probeText));
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1000;
}

/** Returns how many times slower this machine was than the one of the budget, and 1 if it was faster. */
export function slowness(times: readonly FileTime[]): number {
  const probes = times.map(({ probeMs }) => probeMs).sort((left, right) => left - right);
  return Math.max(1, (probes[probes.length >> 1] ?? 0) / budget.probeMs);
}

/** Returns a message for each limit that a whole run of the quick tests has exceeded. */
export function overBudget(times: readonly FileTime[]): string[] {
  const [fileMax, totalMax] = [budget.fileSeconds * slowness(times), budget.totalSeconds * slowness(times)];
  const advice = "Scale runs and sweeps with effort(), or move tests to a *.slow.test.ts file (CONTRIBUTING.md).";
  const tooMuch = (what: string, seconds: number, max: number): string[] =>
    seconds > max
      ? [`${what} took ${seconds.toFixed(1)} processor seconds; the limit is ${max.toFixed(1)}. ${advice}`]
      : [];
  return [
    ...times.flatMap(({ file, seconds }) => tooMuch(file, seconds, fileMax)),
    ...tooMuch("All quick tests together", totalSeconds(times), totalMax),
  ];
}

/** Formats the times of the `count` files that used the most processor time, and the sum of all. */
export function timeTable(times: readonly FileTime[], count: number): string {
  const column = (seconds: number): string => `${seconds.toFixed(1)} s`.padStart(9);
  const slowest = times.toSorted((left, right) => right.seconds - left.seconds).slice(0, count);
  return [
    "processor      wall",
    ...slowest.map(({ file, seconds, wallSeconds }) => `${column(seconds)} ${column(wallSeconds)}  ${file}`),
    `${column(totalSeconds(times))} ${" ".repeat(9)}  all ${times.length} files`,
  ].join("\n");
}

function totalSeconds(times: readonly FileTime[]): number {
  return times.reduce((sum, { seconds }) => sum + seconds, 0);
}
