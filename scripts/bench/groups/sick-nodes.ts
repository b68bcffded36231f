/**
 * Group `sick-nodes`: what each sickness of one node in three costs the clients, beside etcd under the same fault.
 * docs/benchmarks.md describes the method. The systems run side by side, so they meet the same noise, and a row
 * takes no longer than one of them.
 */
import { startPostgres } from "@quipu/processes";
import type { Peer } from "../peers/services.ts";
import { type BenchOptions, print } from "../report.ts";
import { type Fault, faults } from "../sick/faults.ts";
import { nodeCount, type System, systems } from "../sick/systems.ts";
import { type Outcome, type Role, roles, Trial, watchedMs } from "../sick/trial.ts";
import { VirtualDisk, virtualDiskMissing } from "../sick/virtual-disk.ts";

/** The values of `--rows`. */
export const sickRows = faults.flatMap(({ name }) => [name, ...roles.map((role) => `${name}:${role}`)]);

interface Row {
  readonly fault: Fault;
  readonly role: Role;
  /** For each system its outcome, or the reason why it was skipped. */
  readonly results: readonly (Outcome | string)[];
}

interface Measure {
  readonly title: string;
  readonly cell: (outcome: Outcome) => string;
  readonly goal: (fault: Fault) => Goal | undefined;
}

interface Goal {
  readonly text: string;
  readonly isMet: (outcome: Outcome) => boolean;
}

const seconds = (ms: number): string => (ms / 1000).toFixed(1);

const measures: readonly Measure[] = [
  {
    title: "Longest time without a write, ms: the SDK; clients of the other nodes",
    cell: ({ sdkGapMs, othersGapMs, isBlocked }) =>
      `${sdkGapMs.toFixed(0)}; ${othersGapMs.toFixed(0)}${isBlocked ? " †" : ""}`,
    goal: ({ goals }) => atMost(goals?.gapMsMax, "", ({ sdkGapMs, othersGapMs }) => Math.max(sdkGapMs, othersGapMs)),
  },
  {
    title: "SDK p50 latency, ms: before the fault → 10 s into it",
    cell: ({ beforeMs, afterMs }) =>
      `${beforeMs.toFixed(1)} → ` +
      (Number.isNaN(afterMs) ? "no write" : `${afterMs.toFixed(1)} (${(afterMs / beforeMs).toFixed(2)} ×)`),
    goal: ({ goals }) => atMost(goals?.slowdownMax, " ×", ({ beforeMs, afterMs }) => afterMs / beforeMs),
  },
  {
    title: "Rejected or failed requests: the SDK; clients of the other nodes",
    cell: ({ sdkErrors, othersErrors }) => `${sdkErrors.length}; ${othersErrors.length}`,
    goal: ({ goals }) => atMost(goals?.refusedMax, " on the other nodes", ({ othersErrors }) => othersErrors.length),
  },
  {
    title: "Time until `quipu status` on both other nodes reports the node, s",
    cell: ({ namedMs }) => {
      if (namedMs === undefined) return "–";
      return namedMs === Infinity ? `not in ${watchedMs / 1000} s` : seconds(namedMs);
    },
    goal: ({ goals }) => atMost(goals?.namedSecondsMax, "", ({ namedMs = Infinity }) => namedMs / 1000),
  },
  {
    title: "Leader changes, seconds after the fault",
    cell: ({ changesMs, leadsAtEnd }) =>
      `${changesMs.map(seconds).join(", ") || "none"}${leadsAtEnd ? "; still the leader" : ""}`,
    goal: () => undefined,
  },
];

function atMost(limit: number | undefined, suffix: string, figure: (outcome: Outcome) => number): Goal | undefined {
  if (limit === undefined) return undefined;
  return {
    text: `${limit === 0 ? "" : "≤ "}${limit}${suffix}`,
    isMet: (outcome) => figure(outcome) <= limit,
  };
}

export async function benchmarkSickNodes(options: BenchOptions): Promise<void> {
  const chosen = systems.filter(({ name }) => options.systems?.includes(name) ?? true);
  const isWanted = (fault: Fault, role: Role): boolean =>
    options.rows?.some((row) => row === fault.name || row === `${fault.name}:${role}`) ?? true;
  // Each process, directory and disk has a handler for the exit.
  process.setMaxListeners(100);
  const equipment = new Equipment();
  const rows: Row[] = [];
  for (const fault of faults) {
    for (const role of roles.filter((each) => isWanted(fault, each))) {
      rows.push({ fault, role, results: await measureRow(chosen, fault, role, equipment) });
    }
  }
  // After an error, the handlers for the exit of this process clean up.
  await equipment.remove();
  for (const measure of measures) printTable(measure, chosen, rows);
}

/** What all rows share. Each part is made when it is first needed. */
class Equipment {
  readonly #disks = new Map<System, readonly VirtualDisk[]>();
  #disksMissing: Promise<string | undefined> | undefined;
  #postgres: Promise<Peer> | undefined;

  /** Starts a cluster for this fault, or resolves to the reason why this machine does not allow it. */
  async prepare(system: System, fault: Fault): Promise<Trial | string> {
    const needsDisks = fault.usualSyncMs !== undefined;
    const missing = system.missing() ?? (needsDisks ? await (this.#disksMissing ??= virtualDiskMissing()) : undefined);
    if (missing !== undefined) return missing;
    const disks = needsDisks ? await this.#disksOf(system) : [];
    return await Trial.prepare(system, fault, disks, () => (this.#postgres ??= startPostgres()));
  }

  async remove(): Promise<void> {
    for (const disk of [...this.#disks.values()].flat()) disk.remove();
    await (await this.#postgres)?.stop();
  }

  async #disksOf(system: System): Promise<readonly VirtualDisk[]> {
    const disks =
      this.#disks.get(system) ?? (await Promise.all(Array.from({ length: nodeCount }, () => VirtualDisk.mount())));
    this.#disks.set(system, disks);
    return disks;
  }
}

/** All clusters have started before the first one is measured, and none stops before the last one is done. */
async function measureRow(
  chosen: readonly System[],
  fault: Fault,
  role: Role,
  equipment: Equipment,
): Promise<Row["results"]> {
  const trials = await Promise.all(chosen.map((system) => equipment.prepare(system, fault)));
  const results = await Promise.all(trials.map(async (trial) => (typeof trial === "string" ? trial : trial.run(role))));
  for (const trial of trials) if (typeof trial !== "string") await trial.stop();
  for (const [at, result] of results.entries()) {
    process.stderr.write(`${fault.name}:${role}, ${chosen[at]?.title}: ${details(result)}\n`);
  }
  return results;
}

/** Returns the figures of a trial, and the texts that the tables have no room for. */
function details(result: Outcome | string): string {
  if (typeof result === "string") return `skipped: ${result}`;
  const { sentence, sdkErrors, othersErrors } = result;
  const texts = new Set([sentence, sdkErrors[0], othersErrors[0], othersErrors.at(-1)]);
  const figures = measures.map(({ cell }) => cell(result)).join(" | ");
  return [figures, ...[...texts].filter((text) => text !== undefined)].join("\n    ");
}

function printTable({ title, cell, goal: goalOf }: Measure, chosen: readonly System[], rows: readonly Row[]): void {
  print(`\n### ${title}\n\n| fault | node | ${chosen.map((system) => system.title).join(" | ")} | goal |`);
  print(`|---|---|${"--:|".repeat(chosen.length + 1)}`);
  for (const { fault, role, results } of rows) {
    const goal = goalOf(fault);
    const cells = results.map((result) => (typeof result === "string" ? `skipped: ${result}` : cell(result)));
    const judged = chosen.flatMap((system, at) => {
      const result = results[at];
      return system.name === "etcd" || typeof result !== "object" ? [] : [{ system, result }];
    });
    const missed = judged.filter(({ result }) => goal?.isMet(result) === false);
    const by = missed.map(({ system }) => system.title).join(" and ");
    const verdict = missed.length > 0 ? `: **missed** by ${by}` : judged.length > 0 ? ": met" : "";
    print(`| ${fault.title} | ${role} | ${cells.join(" | ")} | ${goal === undefined ? "–" : goal.text + verdict} |`);
  }
}
