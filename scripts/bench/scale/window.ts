/**
 * Measures the processes of a cluster while redis-benchmark adds to counters through its nodes: commands, records and
 * syncs from /metrics, packets and processor time from /proc. Other load on the machine affects the throughput, but not
 * the processor time.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { readdir, readFile } from "node:fs/promises";
import { setTimeout as pause } from "node:timers/promises";
import type { QuipuCluster } from "../peers/quipu-cluster.ts";

/** The counts of all nodes together. */
interface Counts {
  readonly commands: number;
  /** The applied records, counted once for each replica. */
  readonly recordsApplied: number;
  readonly syncs: number;
  /** The elapsed time spent in syncs. */
  readonly syncSeconds: number;
  /** System calls that write: replies, packets for other nodes, frames of the log. */
  readonly writes: number;
  readonly nodeCpuSeconds: number;
  readonly clientCpuSeconds: number;
}

/** The counts of one measurement, per second. */
export interface Window extends Counts {
  /** Processor time that other programs used, as a share of the machine. */
  readonly othersShare: number;
}

export interface ScaleLoad {
  /** The total number of callers, divided equally among the nodes. 0 means an idle cluster. */
  readonly callers: number;
  readonly keys: number;
}

const warmUpMs = 400;
/** More requests than any run makes. The load generators are stopped before they finish. */
const endlessRequests = 1e9;

export async function measureWindow(cluster: QuipuCluster, load: ScaleLoad, seconds: number): Promise<Window> {
  const each = { ...load, callers: Math.round(load.callers / cluster.ports.length) };
  const clients = each.callers === 0 ? [] : cluster.ports.map((port) => startClient(port, each));
  try {
    await pause(warmUpMs);
    const before = await look(cluster, clients);
    await pause(seconds * 1000);
    const after = await look(cluster, clients);
    if (clients.some(({ exitCode }) => exitCode !== null)) throw new Error("a load generator ended early");
    return difference(before, after);
  } finally {
    await Promise.all(clients.map(end));
  }
}

function startClient(port: number, { callers, keys }: ScaleLoad): ChildProcess {
  const command = ["-p", String(port), "-c", String(callers), "-n", String(endlessRequests), "-r", String(keys), "-q"];
  return spawn("redis-benchmark", [...command, "INCR", "scale:__rand_int__"], { stdio: "ignore" });
}

async function end(client: ChildProcess): Promise<void> {
  if (client.exitCode !== null || client.signalCode !== null) return;
  const exit = once(client, "exit");
  client.kill("SIGKILL");
  await exit;
}

interface Look extends Counts {
  readonly atMs: number;
  readonly machine: { readonly busy: number; readonly all: number };
}

async function look(cluster: QuipuCluster, clients: readonly ChildProcess[]): Promise<Look> {
  const pages = await Promise.all(cluster.httpUrls.map(async (url) => (await fetch(`${url}/metrics`)).text()));
  const metric = (name: string): number => {
    const samples = pages.join("\n").matchAll(new RegExp(`^${name}(?:\\{[^}]*\\})? (\\S+)$`, "gm"));
    return sum([...samples].map(([, value]) => Number(value)));
  };
  return {
    atMs: performance.now(),
    commands: metric("quipu_resp_commands_total"),
    recordsApplied: metric("quipu_records_applied_total"),
    syncs: metric("quipu_disk_wal_fsync_duration_seconds_count"),
    syncSeconds: metric("quipu_disk_wal_fsync_duration_seconds_sum"),
    writes: sum(await Promise.all(cluster.pids().map(writeCalls))),
    nodeCpuSeconds: sum(await Promise.all(cluster.pids().map(cpuSeconds))),
    clientCpuSeconds: sum(await Promise.all(clients.map(({ pid }) => cpuSeconds(pid ?? 0)))),
    machine: await machineTime(),
  };
}

function difference(before: Look, after: Look): Window {
  const seconds = (after.atMs - before.atMs) / 1000;
  const rate = (field: keyof Counts): number => (after[field] - before[field]) / seconds;
  const ownSeconds = (rate("nodeCpuSeconds") + rate("clientCpuSeconds")) * seconds;
  const others = after.machine.busy - before.machine.busy - ownSeconds;
  return {
    commands: rate("commands"),
    recordsApplied: rate("recordsApplied"),
    syncs: rate("syncs"),
    syncSeconds: rate("syncSeconds"),
    writes: rate("writes"),
    nodeCpuSeconds: rate("nodeCpuSeconds"),
    clientCpuSeconds: rate("clientCpuSeconds"),
    othersShare: Math.max(0, others / (after.machine.all - before.machine.all)),
  };
}

/** Returns the number of write calls of the process's main thread (proc(5), `syscw`). */
async function writeCalls(pid: number): Promise<number> {
  return Number(/^syscw: (\d+)$/m.exec(await readFile(`/proc/${pid}/task/${pid}/io`, "latin1"))?.[1]);
}

/**
 * Returns the CPU time of all threads. Its source has nanoseconds, whereas /proc/PID/stat has only hundredths of a
 * second.
 */
async function cpuSeconds(pid: number): Promise<number> {
  const threads = await readdir(`/proc/${pid}/task`);
  const each = threads.map(async (thread) => {
    const text = await readFile(`/proc/${pid}/task/${thread}/schedstat`, "latin1").catch(() => "0");
    return Number(text.split(" ")[0]) / 1e9;
  });
  return sum(await Promise.all(each));
}

const clockTicksPerSecond = 100;

async function machineTime(): Promise<Look["machine"]> {
  const [line = ""] = (await readFile("/proc/stat", "latin1")).split("\n");
  // proc(5): user, nice, system, idle, iowait, irq, softirq, steal.
  const ticks = line
    .trim()
    .split(/\s+/)
    .slice(1, 9)
    .map((text) => Number(text) / clockTicksPerSecond);
  const all = sum(ticks);
  // Interrupts come from the network traffic of the nodes and their clients, but no process is charged for them.
  const [, , , idle = 0, waiting = 0, interrupts = 0, softInterrupts = 0] = ticks;
  return { all, busy: all - idle - waiting - interrupts - softInterrupts };
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
