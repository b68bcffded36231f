/**
 * Executes the planner's steps. Runs on the leader of the metadata group: every second it observes the cluster, makes a
 * plan, and stores the new placements. All work in progress is in the metadata, so the next leader can continue it.
 */
import { membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError, sleep } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import { Controller, type ControllerContext, longRestMs } from "@quipu/shard";
import { planAdmission } from "../planner/admission.ts";
import { Draft, type PlannerStep } from "../planner/draft.ts";
import type { PlannedNode, PlannedShard, PlannerInput, SlotSpan } from "../planner/planner-input.ts";
import { defaultPlannerSettings, type PlannerSettings } from "../planner/planner-settings.ts";
import { planCluster } from "../planner/planner.ts";
import { type Placement, replicaNodes } from "../topology/placement.ts";
import { publishedBytesOf, tiedTo } from "../topology/publishing.ts";
import type { Topology } from "../topology/topology.ts";
import { type ClientService, type OnSuffering, Pace } from "./pace.ts";

/** The facts about a shard that come from the nodes' reports rather than from the metadata. */
export interface ObservedShard extends Pick<
  PlannedShard,
  "bytes" | "sampledSlots" | "diskBytes" | "commandsPerSecond" | "leader" | "busiestSlots" | "isBusy" | "isJustSplit"
> {
  /** The nodes whose replica is up to date and serving. */
  readonly serving: readonly number[];
}

export interface ObservedCluster {
  readonly nodes: readonly PlannedNode[];
  readonly shards: ReadonlyMap<number, ObservedShard>;
  readonly service: ClientService;
}

export interface PlannerDriverOptions extends ControllerContext {
  readonly topology: Topology;
  readonly map: () => ShardMap;
  /** True if this node leads the metadata group and the planner is not paused. */
  readonly isInCharge: () => boolean;
  /** Returns the reported state of nodes and shards, or undefined until all nodes have reported. */
  readonly observe: () => ObservedCluster | undefined;
  /** Requests a split that moves `slots` to a new shard. */
  readonly split: (shard: number, slots: readonly SlotSpan[]) => Promise<void>;
  readonly merge: (shard: number, into: number) => Promise<unknown>;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs" | "wallMs">;
  readonly settings?: PlannerSettings | undefined;
  /** The time for which a new leader collects reports from the other nodes before it plans. Infinity: it never does. */
  readonly listenMs?: number;
  /** The interval between two plans. */
  readonly checkIntervalMs?: number;
  readonly onStep?: (step: PlannerStep) => void;
  readonly onFailure?: (step: PlannerStep, error: QuipuError) => void;
  readonly onSuffering?: OnSuffering;
}

const checkIntervalMsDefault = 1_000;
const listenMsDefault = 5_000;
/** The longest time for which a new node waits for its admission. A split of a few hundred mebibytes takes as long. */
const preparingMsMax = 10_000;
const preparingPollMs = 50;
/** The first pause after a failed step on a shard. It doubles with each further failure. */
const pauseMsMin = 5_000;
const pauseMsMax = 300_000;
/** The pause after a cancelled merge doubles up to this. Each attempt uses 2³⁶ of the 2⁵³ positions of the target's log. */
const mergePauseMsMax = 86_400_000;

interface ShardMemory {
  movedMs: number;
  ledMs: number;
  /** The time until which the shard is left alone after a failed step. */
  pausedUntilMs: number;
  pauseMs: number;
  /** The time before which no other merge of the shard is planned. */
  mergesFromMs?: number;
  /** It needs no reset, because a merge that succeeds ends the shard. */
  mergePauseMs?: number;
}

/** The background task that runs the planner and executes its steps, while this node leads the cluster. */
export class PlannerDriver {
  readonly #options: PlannerDriverOptions;
  readonly #settings: PlannerSettings;
  readonly #pace: Pace;
  readonly #loop: Controller;
  /** The times of recent steps and the backoff, for each shard on which this node has executed a step. */
  readonly #memory: Map<number, ShardMemory> = new Map();
  #inChargeSinceMs: number | undefined;
  /** The number of nodes, and the time since which this node has seen it. */
  #nodes = { count: 0, sinceMs: 0 };
  #remarks: readonly string[] = [];
  /** Shared by all nodes that ask for admission at the same time. */
  #preparing: Promise<void> | undefined;

  constructor(options: PlannerDriverOptions) {
    this.#options = options;
    const { checkIntervalMs = checkIntervalMsDefault, settings = defaultPlannerSettings } = options;
    this.#settings = settings;
    this.#pace = new Pace(settings, (before, now) => options.onSuffering?.(before, now));
    this.#loop = new Controller(options, {
      name: "planner",
      restMs: longRestMs,
      wokenBy: "load",
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  /** Stops the driver. Resolves when no step is in progress any more. */
  close(): Promise<void> {
    return this.#loop.close();
  }

  /** The planner's notes on what it cannot do at present, and why. Empty on nodes that do not run the planner. */
  get remarks(): readonly string[] {
    return this.#remarks;
  }

  /** Returns the planner's model of the cluster, also while it is paused. Undefined until all nodes have reported. */
  draft(): Draft | undefined {
    const seen = this.#options.observe();
    return seen && new Draft(this.#inputFrom(seen), this.#settings);
  }

  /** Resolves when the shards are ready for one more node, or after {@link preparingMsMax}: see `planAdmission`. */
  prepareForNode(): Promise<void> {
    return (this.#preparing ??= this.#prepare().finally(() => (this.#preparing = undefined)));
  }

  async #prepare(): Promise<void> {
    const { clock, listenMs } = this.#options;
    if (listenMs === Infinity) return;
    const endMs = clock.monotonicMs() + preparingMsMax;
    while (this.#mayAct && clock.monotonicMs() < endMs) {
      const draft = this.draft();
      if (draft === undefined || planAdmission(draft)) return;
      await this.#executeAll(draft.steps);
      await sleep(clock, preparingPollMs);
    }
  }

  get #mayAct(): boolean {
    return !this.#loop.isClosed && this.#options.isInCharge();
  }

  async #reconcile(): Promise<void> {
    const { clock, isInCharge, observe, listenMs = listenMsDefault } = this.#options;
    this.#remarks = [];
    if (!isInCharge()) {
      this.#inChargeSinceMs = undefined;
      this.#nodes.count = 0;
      return;
    }
    const nowMs = clock.monotonicMs();
    this.#inChargeSinceMs ??= nowMs;
    const seen = nowMs - this.#inChargeSinceMs < listenMs ? undefined : observe();
    if (seen === undefined) return;
    const balanceStepsMax = this.#pace.allowance(nowMs, seen.service);
    const plan = planCluster({ ...this.#inputFrom(seen), balanceStepsMax }, this.#settings);
    this.#pace.began(nowMs, seen.service, plan.balanceSteps);
    this.#remarks = plan.remarks;
    await this.#executeAll(plan.steps);
  }

  async #executeAll(steps: readonly PlannerStep[]): Promise<void> {
    for (const step of steps) if (this.#mayAct) await this.#execute(step);
  }

  #inputFrom(seen: ObservedCluster): PlannerInput {
    const { map: presentMap, topology, clock } = this.#options;
    // A removed node may keep running for a while.
    const members = membersOf(topology.members).map(nodeOf);
    const nodes = seen.nodes.map((each) =>
      members.includes(each.node) ? each : { ...each, isAlive: false, isReachable: false },
    );
    const map = presentMap();
    const nowMs = clock.monotonicMs();
    if (nodes.length !== this.#nodes.count) this.#nodes = { count: nodes.length, sinceMs: nowMs };
    const register = topology.map ?? map;
    map.prune(this.#memory);
    const shards = map.shards.flatMap((shard): readonly PlannedShard[] => {
      const found = seen.shards.get(shard);
      if (found === undefined) return [];
      const { serving, ...known } = found;
      const placement = topology.placementOf(shard);
      const memory = this.#memory.get(shard);
      return [
        {
          ...known,
          shard,
          // A leader that is still loading reports only a part of the shard.
          bytes: serving.length > 0 ? known.bytes : Math.max(known.bytes, publishedBytesOf(topology.state, shard)),
          slots: map.rangesOf(shard).map(({ first, last }) => ({ first, last })),
          origin: nowMs < (memory?.mergesFromMs ?? 0) ? "operator" : originOf(register, shard),
          placement: chosenNodes(placement),
          replicas: [...new Set(replicaNodes(placement))].map((node) => ({ node, isServing: serving.includes(node) })),
          isBusy:
            known.isBusy ||
            // A node knows a split child before the cluster does.
            !register.shards.includes(shard) ||
            tiedTo(topology.state, shard) !== undefined ||
            (placement.split ?? register.splitOf(shard) ?? map.splitOf(shard)) !== undefined ||
            (register.mergeOf(shard) ?? map.mergeOf(shard)) !== undefined ||
            (memory !== undefined && nowMs < memory.pausedUntilMs),
          movedAgoMs: nowMs - (memory?.movedMs ?? Number.NEGATIVE_INFINITY),
          ledAgoMs: nowMs - (memory?.ledMs ?? Number.NEGATIVE_INFINITY),
        },
      ];
    });
    const calmMs = nowMs - this.#nodes.sinceMs;
    return { nodes, shards, replicas: topology.replicas, isInDatastore: topology.isInDatastore, calmMs };
  }

  async #execute(step: PlannerStep): Promise<void> {
    const { clock, split, merge, onStep, onFailure } = this.#options;
    onStep?.(step);
    const memory = this.#memoryOf(step.shard);
    try {
      if (step.type === "split") await split(step.shard, step.slots);
      else if (step.type === "merge") await merge(step.shard, step.into);
      else await this.#place(step);
      memory.pauseMs = 0;
      // If the shard is still there by then, the merge was cancelled.
      if (step.type === "merge") {
        memory.mergePauseMs = Math.min(mergePauseMsMax, Math.max(pauseMsMax, 2 * (memory.mergePauseMs ?? 0)));
        memory.mergesFromMs = clock.monotonicMs() + memory.mergePauseMs;
      }
      if (step.type === "lead") memory.ledMs = clock.monotonicMs();
      if (step.type === "place" && step.isForBalance) memory.movedMs = clock.monotonicMs();
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      onFailure?.(step, error);
      memory.pauseMs = Math.min(pauseMsMax, Math.max(pauseMsMin, 2 * memory.pauseMs));
      memory.pausedUntilMs = clock.monotonicMs() + memory.pauseMs;
      this.#loop.failed(error, step.shard, memory.pauseMs);
    }
  }

  async #place(step: Exclude<PlannerStep, { readonly type: "split" | "merge" }>): Promise<void> {
    const { topology, clock } = this.#options;
    const move = { type: "moveShard", shard: step.shard, reason: step.reason, nowMs: clock.wallMs() } as const;
    const { nodes } = topology.state.placementOf(step.shard);
    if (step.type === "place")
      await topology.change({ ...move, nodes: step.nodes, expected: step.expectedNodes ?? [] });
    else if (nodes.includes(step.node))
      await topology.change({ ...move, nodes: [...new Set([step.node, ...nodes])], expected: nodes });
  }

  #memoryOf(shard: number): ShardMemory {
    const never = Number.NEGATIVE_INFINITY;
    const memory = this.#memory.get(shard) ?? { movedMs: never, ledMs: never, pausedUntilMs: never, pauseMs: 0 };
    this.#memory.set(shard, memory);
    return memory;
  }
}

function originOf(map: ShardMap, shard: number): NonNullable<PlannedShard["origin"]> {
  const split = map.originOf(shard);
  return split === undefined ? "bootstrap" : split.isPlanned === true ? "planner" : "operator";
}

/** Returns the nodes that the planner or an operator has chosen for a shard. Undefined if it is still on all nodes. */
function chosenNodes({ phase, nodes }: Placement): readonly number[] | undefined {
  return phase === "everywhere" ? undefined : nodes;
}
