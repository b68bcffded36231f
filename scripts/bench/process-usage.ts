/** CPU time and memory of processes, from /proc (Linux). */
import { readFileSync } from "node:fs";
import { readdir, readFile } from "node:fs/promises";

/** User and system CPU seconds of these processes, their running children, and ended children that they waited for. */
export async function cpuSecondsOf(pids: readonly number[]): Promise<number> {
  const children = await childrenByParent();
  const wanted = [...pids];
  let seconds = 0;
  for (let next = wanted.pop(); next !== undefined; next = wanted.pop()) {
    seconds += await cpuSecondsOfOne(next);
    wanted.push(...(children.get(next) ?? []));
  }
  return seconds;
}

const clockTicksPerSecond = 100;

/**
 * CPU seconds of one process without its running children. This reads one file instead of one for each process of the
 * machine.
 */
export async function cpuSecondsOfOne(pid: number): Promise<number> {
  const fields = await statFields(pid);
  if (fields === undefined) throw new Error(`no process ${pid}: its CPU time is lost`);
  // proc(5): utime, stime, cutime and cstime are fields 14 to 17; this array begins with field 3.
  return fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / clockTicksPerSecond;
}

/** CPU seconds of these processes, read at one moment. It includes threads that have ended, and no children. */
export function ownCpuSecondsOf(pids: readonly number[]): number {
  const stats = pids.map((pid) => readFileSync(`/proc/${pid}/stat`, "latin1"));
  return (
    stats.flatMap((stat) => fieldsOf(stat).slice(11, 13)).reduce((sum, ticks) => sum + Number(ticks), 0) /
    clockTicksPerSecond
  );
}

/** The time in which the cores of this virtual machine had work, but its host ran other machines. */
export function stolenSeconds(): number {
  return Number(readFileSync("/proc/stat", "latin1").split(/\s+/, 9)[8]) / clockTicksPerSecond;
}

async function childrenByParent(): Promise<ReadonlyMap<number, readonly number[]>> {
  const children = new Map<number, number[]>();
  for (const name of await readdir("/proc")) {
    if (!/^\d+$/.test(name)) continue;
    const parent = Number((await statFields(Number(name)))?.[1]);
    const siblings = children.get(parent);
    if (siblings === undefined) children.set(parent, [Number(name)]);
    else siblings.push(Number(name));
  }
  return children;
}

/**
 * The fields from the state on, because the program's name before it may contain blanks and brackets. Undefined if the
 * process has ended.
 */
async function statFields(pid: number): Promise<readonly string[] | undefined> {
  try {
    return fieldsOf(await readFile(`/proc/${pid}/stat`, "latin1"));
  } catch {
    return undefined;
  }
}

function fieldsOf(stat: string): readonly string[] {
  return stat.slice(stat.lastIndexOf(")") + 2).split(" ");
}

/** Resident memory in MB (10^6 bytes). */
export function residentMegabytes(pid: number): Promise<number> {
  return megabytesOf(pid, /VmRSS:\s+(\d+) kB/);
}

/** Peak resident memory in MB. */
export function highestMegabytes(pid: number): Promise<number> {
  return megabytesOf(pid, /VmHWM:\s+(\d+) kB/);
}

async function megabytesOf(pid: number, line: RegExp): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, "latin1");
  const kilobytes = Number(line.exec(status)?.[1] ?? Number.NaN);
  return (kilobytes * 1024) / 1e6;
}
