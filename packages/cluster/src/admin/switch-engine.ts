/**
 * Implements `quipu engine switch`: moves the log to another engine while clients keep writing. A probe
 * writes continuously, and measures the longest time without a successful write.
 */
import { type Clock, engineNames, notAnEngine, QuipuError, sleep, waitUntil } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import { type RequestHandler, submit } from "@quipu/shard";
import { systemDatabase } from "@quipu/state";
import { z } from "zod";
import { refuse } from "../topology/state.ts";
import type { AdminContext } from "./admin-context.ts";
import type { ClusterAnswer } from "./answer.ts";
import { adminOperation, type RequestOf } from "./operation.ts";
import { howToFormCluster } from "./refusal.ts";

/** Continues the log on another engine, or in a new segment of the same engine, while clients keep writing. */
export const switchEngine = adminOperation({
  type: "switchEngine",
  fields: { engine: z.enum(engineNames, { error: ({ input }) => notAnEngine(input) }) },
  runsOn: ["cluster", "single"],
  run(request, admin): Promise<ClusterAnswer> {
    const { engine } = request;
    if (admin.kind === "single" && (engine === "raft" || engine === "multi-paxos")) {
      throw refuse(
        `${engine} needs several nodes, but this is a single server: ${howToFormCluster}; the log then switches automatically`,
      );
    }
    return admin.inTurn(() => switchCluster(request, admin));
  },
});

export type SwitchRequest = RequestOf<typeof switchEngine>;

interface SwitchParts {
  readonly log: VirtualLog;
  readonly handler: RequestHandler;
  readonly clock: Clock;
}

/** The pause between two writes of the probe, and so the accuracy of the measured time. */
const probeMs = 2;
/** After the switch, the probe continues until a write succeeds, at most for this long. */
const probeMsMax = 10_000;

/** The longest wait for a switch to complete. It usually takes only until the nodes next check their logs. */
const completeMsMax = 10_000;

/** The number of shards that switch at the same time. Each creates a group, elects a leader and runs a probe. */
const switchesAtOnce = 8;
/**
 * No further shard starts its switch after this time, because a request that was forwarded by another node times out
 * after 25 s.
 */
const allMsMax = 15_000;

const probeKey: Uint8Array = new TextEncoder().encode("engine-switch-probe");

interface Switched {
  readonly from: string | undefined;
  /** The new engine. It differs from the requested one if another client switched at the same time. */
  readonly to: string | undefined;
  readonly base: number | undefined;
  readonly longestGapMs: number;
}

async function switchCluster(request: SwitchRequest, admin: AdminContext): Promise<ClusterAnswer> {
  admin.requireLeader();
  const { shards } = admin.node;
  const [split] = shards.map.splits;
  if (split !== undefined) {
    throw new QuipuError("OVERLOADED", `shard ${split.shard} is being split; switch the engine when that is done`);
  }
  const logs = shards.map.shards.map((shard) => ({
    log: admin.node.logOf(shard).log,
    handler: shards.handler(shard),
  }));
  const [first] = logs;
  return logs.length === 1 && first !== undefined
    ? await switchOnlyLog({ ...first, clock: admin.clock }, request)
    : await switchShards(logs, admin.clock, request);
}

async function switchOnlyLog(parts: SwitchParts, request: SwitchRequest): Promise<ClusterAnswer> {
  const { from, to, base, longestGapMs } = await switchLog(parts, request);
  const gap = `longest time without a successful write: ${Math.round(longestGapMs)} ms`;
  if (to !== request.engine) return { text: `another client switched to ${to} at the same time; ${gap}` };
  return { text: `from ${from} to ${to} at position ${base}; ${gap}` };
}

/**
 * Switches the logs of all shards, a few at a time. Shards that already use the engine are skipped, unless all do. So
 * after an interruption, the same request continues with the rest. Rejects with INDOUBT if it did not finish.
 */
async function switchShards(
  shards: readonly Omit<SwitchParts, "clock">[],
  clock: Clock,
  request: SwitchRequest,
): Promise<ClusterAnswer> {
  const { engine } = request;
  const isThere = ({ log }: Pick<SwitchParts, "log">): boolean => log.chain().segments.at(-1)?.engine === engine;
  const elsewhere = shards.filter((shard) => !isThere(shard));
  const waiting = elsewhere.length === 0 ? [...shards] : elsewhere;
  const count = waiting.length;
  const startMs = clock.monotonicMs();
  let longestGapMs = 0;
  const switchNext = async (): Promise<void> => {
    for (let next = waiting.shift(); next !== undefined; next = waiting.shift()) {
      longestGapMs = Math.max(longestGapMs, (await switchLog({ ...next, clock }, request)).longestGapMs);
      if (clock.monotonicMs() - startMs > allMsMax) return;
    }
  };
  const outcomes = await Promise.allSettled(Array.from({ length: switchesAtOnce }, switchNext));
  const failed = outcomes.find((outcome) => outcome.status === "rejected");
  const switched = shards.filter(isThere).length;
  if (failed !== undefined && switched === 0) throw failed.reason;
  if (failed !== undefined || waiting.length > 0) {
    const why = failed === undefined ? "" : ` (${String(failed.reason)})`;
    throw new QuipuError(
      "INDOUBT",
      `${switched} of ${shards.length} shards now use ${engine}${why}; run the command again to switch the remaining shards`,
    );
  }
  const gap = `longest time without a successful write on any shard: ${Math.round(longestGapMs)} ms`;
  return { text: `${count} ${count === 1 ? "shard" : "shards"} of ${shards.length} switched to ${engine}; ${gap}` };
}

async function switchLog({ log, handler, clock }: SwitchParts, request: SwitchRequest): Promise<Switched> {
  const from = log.chain().segments.at(-1)?.engine;
  const probe = new WriteProbe(handler, clock);
  try {
    const { engine } = request;
    await untilComplete(log, clock);
    await log.reconfigure(engine);
    await untilComplete(log, clock);
    const after = log.chain().segments.at(-1);
    if (after?.engine !== engine && after?.engine === from) {
      throw new QuipuError("OVERLOADED", "the replicas of a shard have just changed; retry");
    }
    await probe.untilWritten();
    return { from, to: after?.engine, base: after?.base, longestGapMs: probe.longestGapMs };
  } finally {
    await probe.stop();
  }
}

/**
 * Waits until no switch of the log is in progress. A node without a replica of the shard only begins a switch; a node
 * with one completes it within a second or two.
 */
async function untilComplete(log: VirtualLog, clock: Clock): Promise<void> {
  if (await waitUntil(clock, { timeoutMs: completeMsMax, pollMs: probeMs }, () => log.chain().next === undefined))
    return;
  throw new QuipuError("INDOUBT", "the switch has started, but the nodes that store the log have not completed it yet");
}

/** Writes to its own key, one write at a time, and records the longest time between two successes. */
class WriteProbe {
  readonly #clock: Clock;
  readonly #handler: RequestHandler;
  readonly #running: Promise<void>;
  #lastMs: number;
  #longestGapMs = 0;
  #writes = 0;
  #isStopped = false;

  constructor(handler: RequestHandler, clock: Clock) {
    this.#handler = handler;
    this.#clock = clock;
    this.#lastMs = clock.monotonicMs();
    this.#running = this.#run();
  }

  /** The longest time without a successful write, including the time since the last one. */
  get longestGapMs(): number {
    return Math.max(this.#longestGapMs, this.#clock.monotonicMs() - this.#lastMs);
  }

  /** Resolves after the next successful write, or after `probeMsMax`. */
  async untilWritten(): Promise<void> {
    const writes = this.#writes;
    await waitUntil(this.#clock, { timeoutMs: probeMsMax, pollMs: probeMs }, () => this.#writes > writes);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
    await submit(this.#handler, { type: "delete", database: systemDatabase, keys: [probeKey] }).catch(() => undefined);
  }

  async #run(): Promise<void> {
    while (!this.#isStopped) {
      const isWritten = await submit(this.#handler, {
        type: "add",
        database: systemDatabase,
        key: probeKey,
        delta: 1,
      }).then(
        () => true,
        // A failed write just extends the time without a success.
        () => false,
      );
      if (isWritten) {
        const nowMs = this.#clock.monotonicMs();
        this.#longestGapMs = Math.max(this.#longestGapMs, nowMs - this.#lastMs);
        this.#lastMs = nowMs;
        this.#writes++;
      }
      await sleep(this.#clock, probeMs);
    }
  }
}
