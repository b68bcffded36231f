/** Finds the processes and sockets that tests have left. It reads /proc, so it sees processes only on Linux. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
// Tests may replace the global timers.
import { setTimeout as pause } from "node:timers/promises";

/** The time that a stopped process or socket may take to end on a busy machine. Only a real leak waits this long. */
const graceMs = 10_000;
const pollMs = 10;

/**
 * Counts the TCP servers and connections that keep this process running, and the loops on `setImmediate` that keep it
 * busy.
 */
export function openHandles(): number {
  return process.getActiveResourcesInfo().filter((kind) => kind.startsWith("TCP") || kind === "Immediate").length;
}

/**
 * Waits for the children of this process to end, and kills those that do not. With `handlesBefore`, also waits until no
 * more handles are open than that. Returns a description of each leftover.
 */
export async function endLeftovers(handlesBefore: number | undefined, waitMs = graceMs): Promise<string[]> {
  const handles = (): number => (handlesBefore === undefined ? 0 : openHandles() - handlesBefore);
  await waitUntil(() => children().length === 0 && handles() <= 0, waitMs);
  return [...children().map(kill), ...(handles() > 0 ? [`${handles()} open sockets or setImmediate loops`] : [])];
}

/**
 * Kills the processes whose arguments name a path in `directory`, and returns a description of each. This finds servers
 * that have outlived their parent.
 */
export function killUsersOf(directory: string): string[] {
  return usersOf(directory).map(kill);
}

/** Gives the processes that use `directory` time to end by themselves. */
export function waitForUsersOf(directory: string): Promise<void> {
  return waitUntil(() => usersOf(directory).length === 0, graceMs);
}

function usersOf(directory: string): number[] {
  const pids = (existsSync("/proc") ? readdirSync("/proc") : []).map(Number);
  return pids.filter((pid) => Number.isInteger(pid) && commandOf(pid).includes(`${directory}/`));
}

async function waitUntil(isDone: () => boolean, waitMs: number): Promise<void> {
  for (let waitedMs = 0; waitedMs < waitMs && !isDone(); waitedMs += pollMs) await pause(pollMs);
}

function children(): number[] {
  return readProc(`self/task/${process.pid}/children`).split(" ").filter(Boolean).map(Number);
}

function kill(pid: number): string {
  const description = `process ${pid} (${commandOf(pid).slice(0, 200)})`;
  try {
    process.kill(pid, "SIGKILL");
  } catch {
    // The process has just ended.
  }
  return description;
}

function commandOf(pid: number): string {
  return readProc(`${pid}/cmdline`).replaceAll("\0", " ").trim();
}

/** Returns the empty string if the process has ended, or if the system has no /proc. */
export function readProc(file: string): string {
  try {
    return readFileSync(`/proc/${file}`, "utf8");
  } catch {
    return "";
  }
}
