/** One fault on one node of a new cluster: what its clients see, and what the other nodes say. */
import { readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { spread } from "../pairs.ts";
import type { Fault } from "./faults.ts";
import { PeerLinks } from "./peer-links.ts";
import { nodeCount, type RunningCluster, type Surroundings, type System, type Writer } from "./systems.ts";
import type { VirtualDisk } from "./virtual-disk.ts";

export const roles = ["leader", "follower"] as const;
export type Role = (typeof roles)[number];

/** The callers begin without pauses, so that V8 compiles the code of the nodes. Then the nodes calm down. */
const warmUpMs = 4_000;
const calmMs = 2_000;
/** The length of the two windows in which latencies are compared. */
const windowMs = 3_000;
/** The second window begins this long after the fault. */
const settleMs = 10_000;
export const watchedMs = settleMs + windowMs;
/** The pause of a caller between two writes. It leaves the processors mostly idle, so that only the fault delays a write. */
const callPauseMs = 40;
const lookPauseMs = 250;
const leaderTimeoutMs = 30_000;

export interface Outcome {
  /** The longest times without a successful write. */
  readonly sdkGapMs: number;
  readonly othersGapMs: number;
  /** The SDK's median latencies; NaN if no write succeeded. */
  readonly beforeMs: number;
  readonly afterMs: number;
  readonly sdkErrors: readonly string[];
  readonly othersErrors: readonly string[];
  /** The time until both other nodes had named the sick one. Infinity if they did not, undefined if they have no status. */
  readonly namedMs: number | undefined;
  /** The times of the changes of leader, since the fault. */
  readonly changesMs: readonly number[];
  readonly leadsAtEnd: boolean;
  /** True if the main thread of the sick node waited for its disk at the end. */
  readonly isBlocked: boolean;
  /** The last status of another node. */
  readonly sentence: string | undefined;
}

export class Trial {
  readonly #cluster: RunningCluster;
  readonly #fault: Fault;
  readonly #disks: readonly VirtualDisk[];
  readonly #links: PeerLinks | undefined;

  private constructor(cluster: RunningCluster, fault: Fault, disks: readonly VirtualDisk[], links?: PeerLinks) {
    this.#cluster = cluster;
    this.#fault = fault;
    this.#disks = disks;
    this.#links = links;
  }

  /** Starts the cluster. `disks` is empty if the fault needs none. */
  static async prepare(
    system: System,
    fault: Fault,
    disks: readonly VirtualDisk[],
    postgres: Surroundings["postgres"],
  ): Promise<Trial> {
    const links = fault.needsProxies ? await PeerLinks.prepare(nodeCount) : undefined;
    const dataDirectories = disks.length === 0 ? undefined : await Promise.all(disks.map((disk) => disk.wipe()));
    const cluster = await system.start({ dataDirectories, links, postgres });
    links?.identify(cluster.pids);
    for (const disk of disks) disk.setSyncMs(fault.usualSyncMs ?? 0);
    return new Trial(cluster, fault, disks, links);
  }

  async run(role: Role): Promise<Outcome> {
    const cluster = this.#cluster;
    const nodes = [...cluster.pids.keys()];
    const callers = nodes.map((node) => new Caller(cluster.openAt(node), `at${node}`));
    const sdk = new Caller(await cluster.openSdk(nodes), "sdk");
    await pause(warmUpMs);
    // The first request for the status pauses a node, which then blames slow calls on that pause for three seconds.
    await this.#agreedLeader();
    await pause(calmMs + windowMs);
    const leader = await this.#agreedLeader();
    const node = role === "leader" ? leader : (leader + 1) % nodeCount;
    // The sick node keeps its client too, whose writes are not counted.
    const others = callers.filter((_, at) => at !== node);
    const pid = cluster.pids[node] ?? 0;
    const struckMs = performance.now();
    const release = await this.#fault.strike({ node, pid, disk: this.#disks[node], links: this.#links });
    const watch = new Watch(cluster, node, leader);
    await pause(watchedMs);
    const endMs = performance.now();
    const outcome = {
      sdkGapMs: sdk.longestGapMs(struckMs, endMs),
      othersGapMs: Math.max(...others.map((caller) => caller.longestGapMs(struckMs, endMs))),
      beforeMs: sdk.medianMs(struckMs - windowMs, struckMs),
      afterMs: sdk.medianMs(endMs - windowMs, endMs),
      sdkErrors: sdk.errorsSince(struckMs),
      othersErrors: others.flatMap((caller) => caller.errorsSince(struckMs)),
      isBlocked: this.#disks.length > 0 && waitsForDisk(pid),
      ...watch.stop(),
    };
    release();
    await Promise.all([sdk, ...callers].map((caller) => caller.stop()));
    return outcome;
  }

  async stop(): Promise<void> {
    await this.#cluster.stop();
    await this.#links?.close();
  }

  async #agreedLeader(): Promise<number> {
    for (const deadlineMs = performance.now() + leaderTimeoutMs; performance.now() < deadlineMs;) {
      const views = await Promise.all(this.#cluster.pids.map((_, node) => this.#cluster.view(node)));
      const leader = views[0]?.leader;
      if (leader !== undefined && views.every((view) => view.leader === leader)) return leader;
      await pause(lookPauseMs);
    }
    throw new Error("the nodes do not agree on a leader");
  }
}

/** Writes one key after another, and remembers how each call ended. */
class Caller {
  readonly #writer: Writer;
  readonly #writes: { readonly endMs: number; readonly tookMs: number }[] = [];
  readonly #errors: { readonly endMs: number; readonly text: string }[] = [];
  #isStopping = false;

  constructor(writer: Writer, prefix: string) {
    this.#writer = writer;
    void this.#call(prefix);
  }

  /** Includes the times before the first write of this period and after its last one. */
  longestGapMs(fromMs: number, toMs: number): number {
    const times = [fromMs, ...this.#within(fromMs, toMs).map(({ endMs }) => endMs), toMs];
    return Math.max(...times.map((timeMs, at) => timeMs - (times[at - 1] ?? timeMs)));
  }

  medianMs(fromMs: number, toMs: number): number {
    return spread(this.#within(fromMs, toMs).map(({ tookMs }) => tookMs)).median;
  }

  errorsSince(fromMs: number): readonly string[] {
    return this.#errors.filter(({ endMs }) => endMs >= fromMs).map(({ text }) => text);
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#writer.close();
  }

  #within(fromMs: number, toMs: number) {
    return this.#writes.filter(({ endMs }) => endMs >= fromMs && endMs <= toMs);
  }

  async #call(prefix: string): Promise<void> {
    const warmMs = performance.now() + warmUpMs;
    for (let count = 0; !this.#isStopping; count++) {
      const startMs = performance.now();
      try {
        await this.#writer.write(`${prefix}:${count}`);
        this.#writes.push({ endMs: performance.now(), tookMs: performance.now() - startMs });
      } catch (error) {
        this.#errors.push({ endMs: performance.now(), text: String(error) });
      }
      // Without chance, the callers would fall into step with each other and with a periodic fault.
      await pause(startMs < warmMs ? 0 : callPauseMs * (0.5 + Math.random()));
    }
  }
}

/** Asks the well nodes for their status, again and again. */
class Watch {
  readonly #sick: number;
  readonly #startMs = performance.now();
  readonly #namedMs = new Map<number, number>();
  readonly #changesMs: number[] = [];
  #leader: number;
  #sentence: string | undefined;
  #isStopping = false;

  constructor(cluster: RunningCluster, sick: number, leader: number) {
    this.#sick = sick;
    this.#leader = leader;
    const well = [...cluster.pids.keys()].filter((node) => node !== sick);
    for (const node of well) void this.#look(cluster, node, node === well[0]);
  }

  stop(): Pick<Outcome, "namedMs" | "changesMs" | "leadsAtEnd" | "sentence"> {
    this.#isStopping = true;
    const namedMs = this.#namedMs.size < nodeCount - 1 ? Infinity : Math.max(...this.#namedMs.values());
    return {
      namedMs: this.#sentence === undefined ? undefined : namedMs,
      changesMs: [...this.#changesMs],
      leadsAtEnd: this.#leader === this.#sick,
      sentence: this.#sentence,
    };
  }

  /** Only one node counts leaders, because two learn of a change at different times. */
  async #look(cluster: RunningCluster, node: number, countsLeaders: boolean): Promise<void> {
    const name = new RegExp(`\\b${cluster.names[this.#sick]}\\b`);
    while (!this.#isStopping) {
      const view = await cluster.view(node).catch(() => undefined);
      const sinceMs = performance.now() - this.#startMs;
      this.#sentence = view?.sentence ?? this.#sentence;
      if (name.test(view?.sentence ?? "") && !this.#namedMs.has(node)) this.#namedMs.set(node, sinceMs);
      if (countsLeaders && view?.leader !== undefined && view.leader !== this.#leader) {
        this.#leader = view.leader;
        this.#changesMs.push(sinceMs);
      }
      await pause(lookPauseMs);
    }
  }
}

function waitsForDisk(pid: number): boolean {
  try {
    return /^State:\s+D/m.test(readFileSync(`/proc/${pid}/status`, "latin1"));
  } catch {
    return false;
  }
}
