/**
 * The last phase of some runs: hosts of a healthy cluster fall sick, and are never healed. Clients of the other nodes
 * keep writing to every shard. If the well nodes can do without the sick ones, they must serve as fast as before. In any
 * case, their status must be true in both directions (docs/design/health.md).
 */
import { QuipuError } from "@quipu/core";
import { healthOf, nodesToSpare } from "quipudb/admin/node-health";
import { systemDatabase } from "@quipu/state";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import { CallbackCaller } from "../workloads/asker.ts";
import type { ClusterHost } from "../cluster/host.ts";
import { shuffled } from "../cluster/partitions.ts";
import { inflict, type SicknessesOptions } from "../cluster/sicknesses.ts";
import type { SicknessName } from "../cluster/swarm.ts";

export interface SicknessTrialOptions extends SicknessesOptions {
  readonly sickness: SicknessName;
  /** True if a link between two nodes is cut. They may then be unable to do without the node that relays. */
  readonly hasCut: boolean;
  readonly effects: Effects;
  readonly guard: (action: () => void) => void;
  readonly onEnd: () => void;
}

/** The client of one shard. */
interface Writer {
  readonly database: number;
  readonly key: Uint8Array;
  /** The name of the host that it uses. */
  through?: string;
  /** The time of the first attempt of the write in progress. */
  sinceMs: number | undefined;
  /** The times that its writes took in the current part of the trial. */
  tookMs: number[];
}

const lookMs = 250;
/** The time within which a restarted cluster is healthy. */
const startMsMax = 20_000;
/** The time for which it must stay healthy, and its writes are timed. */
const healthyMs = 1_500;
/** The time within which a status tells of a stalled shard. */
const statusMsMax = 5_000;
/** The time within which a sick node has stepped aside, and the end of the trial. */
const asideMsMax = 8_000;
const sickMs = 11_000;
/** The longest wait for a write if a disk hangs, with the pause of its client. */
const hungMsMax = 2_500;

export class SicknessTrial {
  readonly #options: SicknessTrialOptions;
  #well: readonly ClusterHost[];
  #sick: readonly ClusterHost[] = [];
  #writers: readonly Writer[] = [];
  #part: "starting" | "healthy" | "falling sick" | "sick" = "starting";
  #sinceMs: number;
  #usualMs = 0;
  #isSpare = false;
  /** True if the last look found an alarm. */
  #hasAlarm = false;

  constructor(options: SicknessTrialOptions) {
    this.#options = options;
    this.#well = options.hosts.filter(({ isRetired }) => !isRetired);
    this.#sinceMs = this.#nowMs;
    this.#look();
  }

  get #nowMs(): number {
    return this.#options.scheduler.nowUs / 1_000;
  }

  #look(): void {
    const { scheduler, guard } = this.#options;
    scheduler.schedule(lookMs * 1_000, undefined, () => {
      guard(() => this.#advance(this.#nowMs - this.#sinceMs));
      this.#look();
    });
  }

  #advance(passedMs: number): void {
    if (this.#part === "starting" || this.#part === "healthy") {
      const alarm = this.#alarm();
      const mayStart = this.#part === "starting" && passedMs < startMsMax;
      check(!this.#lasts(alarm) || mayStart, "false-status", () => `an alarm in a healthy cluster: ${alarm}`);
      if (this.#part === "starting" && alarm === undefined) this.#beginWrites();
      else if (this.#part === "healthy" && passedMs >= healthyMs) this.#fallSick();
      return;
    }
    this.#checkStatus();
    if (this.#isSpare) this.#checkService(passedMs);
    if (this.#part === "falling sick" && passedMs >= asideMsMax) {
      this.#part = "sick";
      for (const writer of this.#writers) writer.tookMs = [];
    }
    if (passedMs >= sickMs) this.#end();
  }

  /** Returns a status that finds fault with a well node, or with the cluster's service. */
  #alarm(): string | undefined {
    for (const host of this.#well) {
      const status = host.process?.status;
      if (!status?.cluster) return `${host.name} does not serve`;
      const { acceptsChanges, sentence } = healthOf(status);
      const ready = status.cluster.nodes.filter(({ isReady }) => isReady).map(({ name }) => name);
      if (!acceptsChanges || this.#well.some(({ name }) => !ready.includes(name))) return `${host.name}: ${sentence}`;
    }
    return undefined;
  }

  /** A leadership that moves to its preferred node leaves the shard without a leader for some milliseconds. */
  #lasts(alarm: string | undefined): boolean {
    const hadAlarm = this.#hasAlarm;
    this.#hasAlarm = alarm !== undefined;
    return hadAlarm && this.#hasAlarm;
  }

  #beginWrites(): void {
    [this.#part, this.#sinceMs] = ["healthy", this.#nowMs];
    const keys = Array.from({ length: 100 }, (_, at) => new TextEncoder().encode(`never set ${at}`));
    const byShard = new Map(keys.map((key) => [this.#well[0]?.process?.shardOf(key), key]));
    const names = [...byShard.values()].map((key) => ({ database: 0, key }));
    // A node may have no other shard than an empty shard 0, and an idle node knows nothing about its disk.
    if (!byShard.has(0)) names.push({ database: systemDatabase, key: new TextEncoder().encode("never set") });
    this.#writers = names.map((name) => ({ ...name, sinceMs: undefined, tookMs: [] }));
    for (const writer of this.#writers) this.#write(writer);
  }

  /** Sends a write that changes nothing through any well node, and retries it there. */
  #write(writer: Writer, through?: ClusterHost): void {
    const { random, scheduler } = this.#options;
    const host = through && this.#well.includes(through) ? through : (shuffled(this.#well, random)[0] as ClusterHost);
    const sinceMs = (writer.sinceMs ??= this.#nowMs);
    writer.through = host.name;
    let isAnswered = false;
    const answered = (isDone: boolean): void => {
      if (isAnswered) return;
      isAnswered = true;
      if (isDone) writer.tookMs.push(this.#nowMs - sinceMs);
      if (isDone) writer.sinceMs = undefined;
      scheduler.schedule(isDone ? 200_000 : 50_000, undefined, () => this.#write(writer, isDone ? undefined : host));
    };
    // The clients of a host that falls sick go elsewhere.
    scheduler.schedule(1_000_000, undefined, () => this.#well.includes(host) || answered(false));
    scheduler.schedule(0, host.incarnation, () => {
      const caller = new CallbackCaller(
        (answer) => answered(!(answer instanceof QuipuError) && answer.type !== "error"),
        undefined,
      );
      const command = { type: "delete", database: writer.database, keys: [writer.key] } as const;
      host.process?.clientHandler?.submit(caller, 0, { type: "write", command });
    });
  }

  #fallSick(): void {
    const { random, sickness, hasCut } = this.#options;
    [this.#part, this.#sinceMs] = ["falling sick", this.#nowMs];
    this.#usualMs = Math.max(...this.#writers.flatMap(({ tookMs }) => tookMs));
    const hosts = shuffled(this.#well, random);
    const count = sickness === "hung disk" && random.chance(1, 2) ? hosts.length - 1 : 1;
    [this.#sick, this.#well] = [hosts.slice(0, count), hosts.slice(count)];
    const status = this.#well[0]?.process?.status;
    const isCopied = status?.shards.every(({ chain }) => chain.at(-1)?.engine !== "local") === true;
    this.#isSpare =
      !!status?.cluster &&
      count === 1 &&
      !hasCut &&
      isCopied &&
      nodesToSpare(status.cluster) >= 1 &&
      status.cluster.shards.every(({ replicas }) => replicas.length > 1) &&
      // Two nodes cannot tell which end of their link is bad.
      (sickness !== "bad link" || this.#well.length > 1);
    for (const host of this.#sick) inflict(sickness, host, this.#options);
  }

  get #longestWaitMs(): number {
    return Math.max(...this.#writers.map(({ sinceMs = this.#nowMs }) => this.#nowMs - sinceMs));
  }

  #checkStatus(): void {
    const { effects, sickness, hasCut } = this.#options;
    const nowMs = this.#nowMs;
    const stuck = this.#writers.filter(({ sinceMs = nowMs }) => nowMs - sinceMs >= statusMsMax);
    for (const host of this.#well) {
      const status = host.process?.status;
      if (status === undefined) continue;
      const { acceptsChanges, sentence } = healthOf(status);
      const says = (): string => `${sickness} on ${this.#sickNames}, and ${host.name} says: ${sentence}`;
      const own = status.cluster?.nodes.find(({ name }) => name === host.name);
      check(own?.sickness === undefined, "false-status", says);
      // A node whose relay is sick is cut off. The others may well accept changes, if they say that it is not ready.
      const cutOff = hasCut ? (status.cluster?.nodes.filter(({ isReady }) => !isReady) ?? []) : [];
      const isStuck = stuck.some(({ through }) => !cutOff.some(({ name }) => name === through));
      check(!isStuck || !acceptsChanges, "false-status", () => `a write has waited for seconds, with ${says()}`);
      if (isStuck) effects.countOnce("stalled shard reported");
    }
  }

  #checkService(passedMs: number): void {
    const { sickness } = this.#options;
    const what = `${Math.round(passedMs)} ms after ${sickness} on ${this.#sickNames}`;
    const waitMsMax = sickness === "hung disk" ? hungMsMax : asideMsMax;
    check(
      this.#longestWaitMs <= waitMsMax,
      "sick-minority",
      () => `a write has waited ${this.#longestWaitMs} ms, ${what}`,
    );
    if (this.#part !== "sick") return;
    const alarm = this.#alarm();
    check(!this.#lasts(alarm), "false-status", () => `${what}: ${alarm}`);
    for (const host of this.#well) {
      const { nodes = [], shards = [] } = host.process?.status?.cluster ?? {};
      const isCounted = nodes.some(({ name, isReady }) => name === this.#sickNames && isReady);
      check(!isCounted, "false-status", () => `${host.name} takes it for ready, ${what}`);
      const led = shards.find(({ leader }) => leader === this.#sickNames);
      check(led === undefined, "sick-minority", () => `it leads shard ${led?.shard}, ${what}`);
    }
  }

  #end(): void {
    const { effects, sickness, onEnd } = this.#options;
    for (const { tookMs } of this.#isSpare ? this.#writers : []) {
      const medianMs = tookMs.toSorted((left, right) => left - right)[tookMs.length >> 1] ?? Infinity;
      const text = (): string => `a write takes ${medianMs} ms with ${sickness}, and took at most ${this.#usualMs} ms`;
      check(medianMs <= 2 * this.#usualMs + 20, "sick-minority", text);
    }
    if (this.#isSpare) effects.countOnce("sick node stepped aside");
    onEnd();
  }

  get #sickNames(): string {
    return this.#sick.map(({ name }) => name).join(", ");
  }
}
