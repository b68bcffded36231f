/**
 * A model cluster that executes the planner's steps without real nodes. Like a real cluster, it keeps leaving replicas
 * until the new ones have the data. It refuses steps that no real cluster could execute.
 */
import { type Random } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import type { PlannerInput, PlannedNode, PlannedShard, SlotSpan } from "../../src/planner/planner-input.ts";
import { planCluster } from "../../src/planner/planner.ts";
import type { Plan, PlannerStep } from "../../src/planner/draft.ts";

export interface ToyNode extends PlannedNode {
  labels: Record<string, string>;
  isAlive: boolean;
  sinceMs: number;
  isDraining: boolean;
  cpuShare: number;
}

interface ToyShard {
  readonly shard: number;
  readonly origin: "bootstrap" | "planner";
  slots: readonly SlotSpan[];
  placement: readonly number[] | undefined;
  /** The replicas by node. The value is true if the replica serves. */
  readonly replicas: Map<number, boolean>;
  leader: number | undefined;
  /** The number of replicas that had the data and are gone. */
  lost: number;
  movedAtMs: number;
  ledAtMs: number;
}

const longAgoMs = -1e9;

export class ToyCluster {
  nowMs = 0;
  replicas = 3;
  readonly nodes: ToyNode[] = [];
  readonly shards: ToyShard[] = [];
  /** By slot. */
  readonly bytes = new Float64Array(slotCount);
  readonly commands = new Float64Array(slotCount);
  /** A slot with more commands than this is reported individually. */
  readonly hotCommands = 1_000;
  /** True if the shards report where their memory is. */
  isSampled = false;
  copied = 0;
  stepsTaken = 0;

  /** Creates the first nodes, and shards with about equal numbers of slots, each on all nodes. */
  constructor(nodes: number, shards: number) {
    for (let index = 0; index < nodes; index++) this.join();
    const firstOf = (shard: number): number => Math.ceil((shard * slotCount) / shards);
    for (let shard = 0; shard < shards; shard++) {
      this.shards.push({
        shard,
        slots: [{ first: firstOf(shard), last: firstOf(shard + 1) - 1 }],
        origin: "bootstrap",
        placement: undefined,
        replicas: new Map(this.nodes.map(({ node }) => [node, true])),
        leader: this.nodes[shard % nodes]?.node,
        lost: 0,
        movedAtMs: longAgoMs,
        ledAtMs: longAgoMs,
      });
    }
  }

  join(labels: Record<string, string> = {}): ToyNode {
    const node = (this.nodes.at(-1)?.node ?? 0) + 1;
    const state = {
      isAlive: true,
      sinceMs: 1e9,
      isDraining: false,
      cpuShare: 0.2,
      bytesMax: undefined,
      diskRoomBytes: Infinity,
    };
    const joined: ToyNode = { node, name: `n${node}`, labels, ...state };
    this.nodes.push(joined);
    return joined;
  }

  /** Drains the last node, and removes it. */
  shrink(): void {
    const { node } = Object.assign(this.nodes.at(-1) as ToyNode, { isDraining: true });
    this.settle(400);
    this.nodes.pop();
    for (const { replicas } of this.shards) replicas.delete(node);
  }

  /** Marks a node as down for `sinceMs`. */
  lose(node: number, sinceMs: number): void {
    const lost = this.node(node);
    lost.isAlive = false;
    lost.sinceMs = sinceMs;
    for (const shard of this.shards) {
      if (shard.replicas.get(node) === true) shard.lost += 1;
      if (shard.replicas.has(node)) shard.replicas.set(node, false);
      const serving = [...shard.replicas].flatMap(([each, isServing]) => (isServing ? [each] : []));
      if (shard.leader === node) shard.leader = serving[0];
      // Without a majority of those that had the data, none leads.
      if (shard.lost >= serving.length) shard.leader = undefined;
    }
  }

  node(number: number): ToyNode {
    const found = this.nodes.find(({ node }) => node === number);
    if (found === undefined) throw new Error(`no node ${number}`);
    return found;
  }

  /** Spreads a total size and load evenly over all slots. */
  fill(bytes: number, commandsPerSecond: number): void {
    this.bytes.fill(bytes / slotCount);
    this.commands.fill(commandsPerSecond / slotCount);
  }

  get picture(): PlannerInput {
    return {
      nodes: this.nodes,
      shards: this.shards.map((shard) => this.#describe(shard)),
      replicas: this.replicas,
      calmMs: 1e9,
    };
  }

  /** Carries out plans until there are no more steps. Returns how many plans it took. */
  settle(plansMax: number, everyMs = 1_000): number {
    for (let plans = 0; plans <= plansMax; plans++) {
      if (this.advance(everyMs).steps.length === 0 && !this.#isCopying) {
        // Skip ahead, so that steps that only wait for a pause to end are planned too.
        this.nowMs += 1e9;
        if (planCluster(this.picture).steps.length === 0) return plans;
      }
    }
    const { steps } = planCluster(this.picture);
    throw new Error(`still busy after ${plansMax} plans: ${steps.map(({ reason }) => reason).join("; ")}`);
  }

  advance(ms: number): Plan {
    this.nowMs += ms;
    const plan = planCluster(this.picture);
    // All copies in progress have finished.
    for (const shard of this.shards) this.#finishCopies(shard);
    for (const step of plan.steps) this.take(step);
    return plan;
  }

  get #isCopying(): boolean {
    return this.shards.some(({ replicas }) => {
      return [...replicas].some(([node, isServing]) => !isServing && this.node(node).isAlive);
    });
  }

  #finishCopies(shard: ToyShard): void {
    const placed = shard.placement ?? this.nodes.map(({ node }) => node);
    for (const node of placed) if (this.node(node).isAlive) shard.replicas.set(node, true);
    if (!placed.every((node) => shard.replicas.get(node) === true)) return;
    shard.lost = 0;
    for (const node of shard.replicas.keys()) if (!placed.includes(node)) shard.replicas.delete(node);
  }

  take(step: PlannerStep): void {
    const shard = this.shards.find((each) => each.shard === step.shard);
    if (shard === undefined) throw new Error(`no shard ${step.shard}`);
    this.stepsTaken += 1;
    switch (step.type) {
      case "place":
        this.#place(shard, step.nodes);
        if (step.isForBalance) shard.movedAtMs = this.nowMs;
        return;
      case "lead":
        if (shard.replicas.get(step.node) !== true) throw new Error(`node ${step.node} has no replica to lead`);
        if (shard.placement === undefined) throw new Error(`the leader of shard ${step.shard} is not planned`);
        shard.placement = [step.node, ...shard.placement.filter((node) => node !== step.node)];
        shard.leader = step.node;
        shard.ledAtMs = this.nowMs;
        return;
      case "split":
        return this.#split(shard, step.slots);
      case "merge": {
        const target = this.shards.find((each) => each.shard === step.into && each !== shard);
        if (target === undefined || shard.shard === 0) throw new Error(`shard ${shard.shard} cannot be merged so`);
        target.slots = spansOf([...target.slots, ...shard.slots].flatMap(slotsOf).sort((left, right) => left - right));
        this.shards.splice(this.shards.indexOf(shard), 1);
      }
    }
  }

  #place(shard: ToyShard, nodes: readonly number[]): void {
    if (shard.shard === 0) throw new Error("shard 0 is on every node");
    if (nodes.length === 0 || new Set(nodes).size < nodes.length) throw new Error(`no placement: ${nodes.join()}`);
    for (const node of nodes) {
      if (shard.replicas.has(node)) continue;
      if (!this.node(node).isAlive) throw new Error(`node ${node} is away and cannot take a replica`);
      shard.replicas.set(node, false);
      this.copied += 1;
    }
    // Some replica must have the data that is copied.
    if (![...shard.replicas.values()].includes(true)) throw new Error(`shard ${shard.shard} is lost`);
    shard.placement = nodes;
    if (shard.leader === undefined || !nodes.includes(shard.leader)) shard.leader = nodes[0];
  }

  #split(shard: ToyShard, slots: readonly SlotSpan[]): void {
    const leaving = new Set(slots.flatMap(slotsOf));
    const all = shard.slots.flatMap(slotsOf);
    const staying = all.filter((slot) => !leaving.has(slot));
    if (
      leaving.size === 0 ||
      (staying.length === 0 && shard.shard !== 0) ||
      staying.length + leaving.size !== all.length
    ) {
      throw new Error(`shard ${shard.shard} cannot be split so`);
    }
    shard.slots = spansOf(staying);
    const number = Math.max(...this.shards.map((each) => each.shard)) + 1;
    this.shards.push({
      ...shard,
      shard: number,
      origin: "planner",
      slots,
      replicas: new Map(shard.replicas),
      movedAtMs: longAgoMs,
    });
  }

  #sample({ slots }: ToyShard, bytes: number): readonly number[] {
    const sampled: number[] = [];
    let below = 0;
    for (const slot of slots.flatMap(slotsOf))
      for (below += this.bytes[slot] as number; ((sampled.length + 0.5) * bytes) / 64 < below;) sampled.push(slot);
    return sampled;
  }

  #describe(shard: ToyShard): PlannedShard {
    let bytes = 0;
    let commandsPerSecond = 0;
    const busiestSlots: { readonly slot: number; readonly commandsPerSecond: number }[] = [];
    for (const { first, last } of shard.slots) {
      for (let slot = first; slot <= last; slot++) {
        const commands = this.commands[slot] as number;
        bytes += this.bytes[slot] as number;
        commandsPerSecond += commands;
        if (commands > this.hotCommands) busiestSlots.push({ slot, commandsPerSecond: commands });
      }
    }
    return {
      ...shard,
      replicas: [...shard.replicas].map(([node, isServing]) => ({ node, isServing })),
      bytes,
      sampledSlots: this.isSampled ? this.#sample(shard, bytes) : [],
      diskBytes: 10 * bytes,
      commandsPerSecond,
      busiestSlots,
      isBusy: false,
      movedAgoMs: this.nowMs - shard.movedAtMs,
      ledAgoMs: this.nowMs - shard.ledAtMs,
    };
  }
}

export function slotsOf({ first, last }: SlotSpan): readonly number[] {
  return Array.from({ length: last - first + 1 }, (_, index) => first + index);
}

function spansOf(slots: readonly number[]): readonly SlotSpan[] {
  const spans: { first: number; last: number }[] = [];
  for (const slot of slots) {
    const last = spans.at(-1);
    if (last?.last === slot - 1) last.last = slot;
    else spans.push({ first: slot, last: slot });
  }
  return spans;
}

/** Gives the slots random loads and sizes, with some hot slots. */
export function fillAtRandom(cluster: ToyCluster, random: Random): void {
  cluster.fill(random.below(10_000) * 1024 ** 2, random.below(500_000));
  for (let hot = random.below(4); hot > 0; hot--) cluster.commands[random.below(slotCount)] = random.below(100_000);
}
