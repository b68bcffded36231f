/**
 * Makes the datastore lose its last acknowledged batches, once in a run. From then on, every node must
 * refuse the log, also after a restart. The usual checks of the history ensure that no client gets an answer that
 * contradicts an earlier one.
 */
import type { Random } from "@quipu/core";
import { check } from "../failure.ts";
import type { Scheduler } from "../scheduler.ts";
import type { ClusterHost } from "./host.ts";
import type { ClusterService } from "./service.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface ServiceLossOptions {
  readonly random: Random;
  readonly scheduler: Scheduler;
  readonly service: ClusterService;
  readonly hosts: readonly ClusterHost[];
  /** The logs on the service to which the cluster appends. */
  readonly logs: () => readonly string[];
  readonly guard: (action: () => void) => void;
  readonly note: (text: string) => void;
  /** Called when all nodes have refused the log, so that there is nothing more to check. */
  readonly refused: () => void;
}

/** Settings under which no other fault makes nodes lose their knowledge of the log. */
export const losingSwarm: Partial<ClusterSwarm> = {
  switches: 0,
  wipes: 0,
  setBacks: 0,
  bitFlipPercent: 0,
  misdirectedWrites: 0,
  memberChanges: 0,
  minorityStaysDead: false,
};

/** The latest time of the first attempt to lose batches. In most runs, the cluster serves clients by then. */
const firstUsMax = 2_000_000;
const lookEveryUs = 50_000;
/** Each check restarts a serving node with a chance of one in this many: after about 2 s. */
const restartOneIn = 40;
/**
 * The corresponding chance for a starting node. It gets about 5 s, because it needs a quorum before it reads the log.
 */
const restartStartingOneIn = 100;
/**
 * The time within which every serving node must notice the loss. It allows for pauses, outages and starts without a
 * quorum.
 */
const refusalUsMax = 50_000_000;

export class ServiceLoss {
  readonly #options: ServiceLossOptions;
  #lostAtUs = 0;

  constructor(options: ServiceLossOptions) {
    this.#options = options;
  }

  start(): void {
    const { random, scheduler } = this.#options;
    scheduler.schedule(random.below(firstUsMax), undefined, () => this.#look());
  }

  #look(): void {
    const { scheduler, guard, service } = this.#options;
    if (service.hasLost) guard(() => this.#checkRefusals());
    else this.#lose();
    scheduler.schedule(lookEveryUs, undefined, () => this.#look());
  }

  #lose(): void {
    const { service, hosts, logs, note, scheduler } = this.#options;
    const lost = logs().find((log) => service.failOver(log, hosts.length));
    if (lost === undefined) return;
    this.#lostAtUs = scheduler.nowUs;
    note(`the service loses the last batches of ${lost}`);
  }

  #checkRefusals(): void {
    const { service, hosts, scheduler, random, note, refused } = this.#options;
    const others = hosts.filter(({ node }) => !service.isRefusedBy(node));
    if (others.length === 0) {
      note("all nodes refuse");
      refused();
      return;
    }
    // Faults may keep a node that starts from reaching the log. After them, the check of liveness applies.
    const serving = others.filter(({ isReachable }) => isReachable);
    check(
      serving.length === 0 || scheduler.nowUs - this.#lostAtUs <= refusalUsMax,
      "corruption-accepted",
      () => `the service has lost batches, and these nodes go on: ${serving.map(({ node }) => node).join()}`,
    );
    for (const host of others) {
      if (random.chance(1, host.isReachable ? restartOneIn : restartStartingOneIn)) host.crash("to start again");
    }
  }
}
