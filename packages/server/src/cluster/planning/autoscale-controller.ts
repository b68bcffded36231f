/**
 * Asks the autoscaler some times a minute how many nodes are wanted, on the node that leads the cluster, if an operator has asked for it. What it
 * wants, and what it has learned of the day, is written down for all nodes when it changes, and now and then.
 */
import { defaultAutoscaleSettings, type Wish, wish } from "@quipu/cluster";
import type { Clock, Random } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { type RequestHandler, Recurring } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { NodeReport } from "../../api/node-report.ts";
import { type AutoscaleOrder, changePlanning, planningOf } from "../../api/planning-entry.ts";

export interface AutoscaleControllerOptions {
  readonly handler: () => RequestHandler;
  readonly machine: () => CounterMachine;
  readonly isInCharge: () => boolean;
  readonly reports: () => ReadonlyMap<string, NodeReport>;
  /** More nodes would have nothing to do. */
  readonly usefulNodes: () => number;
  readonly clock: Pick<Clock, "setTimer" | "wallMs">;
  readonly random: Random;
  readonly log: Log;
}

const lookMs = 2_000;
/** What was learned since is lost if the leader dies. */
const storeMs = 600_000;
/** After a new leader has heard all nodes. */
const listenLooks = 5;

export class AutoscaleController {
  readonly #options: AutoscaleControllerOptions;
  readonly #looks: Recurring;
  /** Undefined: what is stored holds. */
  #wish: Wish | undefined;
  #order = "";
  #storedMs = 0;
  #looksInCharge = 0;

  constructor(options: AutoscaleControllerOptions) {
    this.#options = options;
    const { clock, random } = options;
    this.#looks = new Recurring({ clock, random, everyMs: lookMs, run: () => this.#look() });
  }

  /** As of the last look; undefined on nodes that are not in charge. */
  get wish(): Pick<Wish, "wanted" | "reason"> | undefined {
    return this.#wish && { wanted: this.#wish.wanted, reason: this.#wish.reason };
  }

  close(): Promise<void> {
    return this.#looks.close();
  }

  async #look(): Promise<void> {
    const { machine, isInCharge, reports, clock, log } = this.#options;
    const order = isInCharge() ? planningOf(machine()).autoscale : null;
    this.#looksInCharge = order === null ? 0 : this.#looksInCharge + 1;
    if (order === null) this.#wish = undefined;
    if (order === null || this.#looksInCharge < listenLooks) return;
    const nodes = [...reports().values()].flatMap(({ work }) => {
      if (work === undefined) return [];
      const { busyPercent, memoryMebibytes, memoryMebibytesMax } = work;
      return [{ busyShare: busyPercent / 100, memoryShare: memoryMebibytes / memoryMebibytesMax }];
    });
    const nowMs = clock.wallMs();
    const before = this.#wish ?? order.wish ?? undefined;
    const limits = { min: order.min, max: order.max, useful: this.#options.usefulNodes() };
    const next = wish(before, nowMs, nodes, limits, { ...defaultAutoscaleSettings, calmMs: order.calmMs });
    this.#wish = next;
    const text = orderText(order);
    const isNew = next.wanted !== order.wish?.wanted || text !== this.#order;
    if (!isNew && Math.abs(nowMs - this.#storedMs) < storeMs) return;
    if (isNew) log.info({ wanted: next.wanted, reason: next.reason }, "the autoscaler");
    await this.#store(next, text, nowMs);
  }

  async #store(next: Wish, order: string, nowMs: number): Promise<void> {
    try {
      await changePlanning(this.#options.handler(), (present) => {
        const { autoscale } = present;
        // An operator may have changed the order meanwhile.
        if (autoscale === null || orderText(autoscale) !== order) return present;
        return { ...present, autoscale: { ...autoscale, wish: next } };
      });
      this.#order = order;
      this.#storedMs = nowMs;
    } catch (error) {
      this.#options.log.warn({ error: String(error) }, "the autoscaler's wish is written down later");
    }
  }
}

function orderText({ min, max, calmMs }: AutoscaleOrder): string {
  return `${min} ${max} ${calmMs}`;
}
