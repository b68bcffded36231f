/** Runs the `quipu` command, and measures its time and memory. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { quipuCommand } from "quipudb/quipu-command";
import { spread } from "./pairs.ts";
import { cpuSecondsOfOne, highestMegabytes } from "./process-usage.ts";
import { withRange } from "./report.ts";

export interface CommandRun {
  readonly seconds: number;
  readonly cpuSeconds: number;
  /** The command's peak resident memory. */
  readonly megabytes: number;
}

/**
 * The interval at which memory is sampled, since it can be read only while the process runs. Sampling must be cheap,
 * because the measured clients share this event loop.
 */
const checkIntervalMs = 100;

/** Runs the command. Rejects unless it ends with the exit code 0. */
export async function runCommand(words: readonly string[], environment: NodeJS.ProcessEnv = {}): Promise<CommandRun> {
  const startedMs = performance.now();
  const running = promisify(execFile)(quipuCommand, words, { env: { ...process.env, ...environment } });
  const pid = running.child.pid ?? 0;
  const last = { cpuSeconds: 0, megabytes: 0 };
  const look = async (): Promise<void> => {
    const [cpuSeconds, megabytes] = await Promise.all([cpuSecondsOfOne(pid), highestMegabytes(pid)]);
    if (megabytes > 0) Object.assign(last, { cpuSeconds, megabytes });
  };
  // The last sample may fail because the process has ended.
  const timer = setInterval(() => void look().catch(() => {}), checkIntervalMs);
  try {
    await running;
  } finally {
    clearInterval(timer);
  }
  return { seconds: (performance.now() - startedMs) / 1000, ...last };
}

/** The headings of the columns of {@link columnsOf}. */
export const commandColumns = "seconds | processor time, s | memory, MB";

export function columnsOf(runs: readonly CommandRun[]): string {
  const column = (field: keyof CommandRun, digits: number): string =>
    withRange(spread(runs.map((run) => run[field])), digits);
  return `${column("seconds", 1)} | ${column("cpuSeconds", 1)} | ${column("megabytes", 0)}`;
}
