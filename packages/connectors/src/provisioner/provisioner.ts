/**
 * Gives a cluster as many nodes as it wants: asks a provider for nodes, drains surplus ones, and returns them. It makes
 * one change at a time. It can be stopped and restarted at any moment, because the cluster stores its state, including
 * the machines that the provider has yet to take back.
 *
 * A provider that fails, or does not do what it reports, is retried with growing pauses. The cluster stays as it is
 * meanwhile.
 */
import { randomUUID } from "node:crypto";
import {
  type ClusterAnswer,
  type ClusterPeerStatus,
  type ClusterRequest,
  type ClusterStatus,
  type ReleasedMachine,
  type PlanningStatus,
} from "@quipu/cluster";
import { type Clock, hasCode, QuipuError, withTimeout } from "@quipu/core";

export interface ProvisionerOptions {
  readonly provider: NodeProvider;
  /** Reads the cluster's status from any node. Rejects if none answers. */
  readonly status: () => Promise<ClusterStatus>;
  readonly ask: (request: ClusterRequest) => Promise<ClusterAnswer>;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  /** Prints one line for the operator. */
  readonly tell: (text: string) => void;
  readonly settings?: Partial<ProvisionerSettings>;
}

export interface ProvisionerSettings {
  readonly checkIntervalMs: number;
  /** The time within which a new node must have joined the cluster, and a leaving node must have left it. */
  readonly timeoutMs: number;
  /** The time after which an unreachable node counts as lost. */
  readonly lostMs: number;
  readonly pauseMsMin: number;
  readonly pauseMsMax: number;
}

const defaults: ProvisionerSettings = {
  checkIntervalMs: 2_000,
  timeoutMs: 600_000,
  lostMs: 600_000,
  pauseMsMin: 10_000,
  pauseMsMax: 7_200_000,
};

/** The extra time for a provider's command to stop after its timeout. */
const endingMs = 60_000;

/** The backoff after the provider has failed to take back a machine. */
interface Pause {
  /** The monotonic time before which the provider is not asked again. */
  readonly atMs: number;
  readonly pauseMs: number;
}

export class Provisioner {
  readonly #options: ProvisionerOptions;
  readonly #settings: ProvisionerSettings;
  /** Identifies this run of the provisioner when it orders a machine. */
  readonly #id: string = randomUUID();
  /** The monotonic time since which each node has been unreachable, by name. */
  readonly #away: Map<string, number> = new Map();
  /** The backoff of each machine that must be returned, by name. */
  readonly #pauses: Map<string, Pause> = new Map();
  #pauseMs = 0;
  #isStopped = false;
  #wake: () => void = () => undefined;
  #told = "";

  constructor(options: ProvisionerOptions) {
    this.#options = options;
    this.#settings = { ...defaults, ...options.settings };
  }

  /** Runs the provisioner. Resolves after {@link stop}. */
  async run(): Promise<void> {
    while (!this.#isStopped) {
      try {
        await this.#reconcile();
        this.#pauseMs = 0;
        await this.#wait(this.#settings.checkIntervalMs);
      } catch (error) {
        if (!(error instanceof ProviderFailure || error instanceof QuipuError)) throw error;
        if (this.#isStopped) return;
        this.#pauseMs = this.#pauseAfter(error, this.#pauseMs);
        await this.#wait(this.#pauseMs);
      }
    }
  }

  stop(): void {
    this.#isStopped = true;
    this.#wake();
  }

  /** Reports an error, and returns the next pause: twice the previous one, within the limits. */
  #pauseAfter(error: Error, beforeMs: number): number {
    const { pauseMsMin, pauseMsMax } = this.#settings;
    const least = error instanceof ProviderFailure ? error.pauseMs : 0;
    const pauseMs = Math.min(pauseMsMax, Math.max(pauseMsMin, least, 2 * beforeMs));
    this.#tell(`${error.message}. Retrying in ${Math.round(pauseMs / 1000)} s`);
    return pauseMs;
  }

  async #reconcile(): Promise<void> {
    const { nodes, planning } = await this.#options.status();
    const { autoscale, draining } = planning;
    await this.#returnMachines(nodes, planning);
    if (autoscale === null) throw new QuipuError("INVALID_ARGUMENT", "autoscaling is off: add --min and --max");
    const { wanted, reason } = autoscale;
    if (wanted === null) return;
    const lost = nodes.filter((node) => this.#isLost(node));
    const staying = nodes.filter((node) => !lost.includes(node) && !draining.includes(node.name));
    if (staying.length < wanted) {
      if (!(await this.#order(nodes))) return;
      this.#tell(`the cluster has ${staying.length} nodes and wants ${wanted}: ${reason}`);
      return await this.#add(nodes, planning.machines);
    }
    const leaving = nodes.find(({ name }) => draining.includes(name)) ?? lost[0];
    if (leaving !== undefined) return await this.#giveBack(leaving);
    if (staying.length === wanted) return;
    this.#tell(`the cluster has ${staying.length} nodes and wants ${wanted}: ${reason}`);
    // Always remove the newest node: clients know the first ones, and some providers can stop only their last machine.
    const newest = staying.at(-1);
    if (newest !== undefined) await this.#giveBack(newest);
  }

  #isLost({ name, isReachable }: ClusterPeerStatus): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    if (isReachable) this.#away.delete(name);
    else if (!this.#away.has(name)) this.#away.set(name, nowMs);
    const sinceMs = this.#away.get(name);
    return sinceMs !== undefined && nowMs - sinceMs >= this.#settings.lostMs;
  }

  /**
   * Records in the cluster that a machine is being ordered, for the next run if this one is stopped, and for other
   * provisioners that run at the same time. Resolves to false if another run has already ordered one.
   */
  async #order(present: readonly ClusterPeerStatus[]): Promise<boolean> {
    try {
      await this.#options.ask(this.#orderOf(present, false, endingMs));
      return true;
    } catch (error) {
      if (!hasCode(error, "PRECONDITION_FAILED")) throw error;
      this.#tell(error.message);
      return false;
    }
  }

  #orderOf(present: readonly ClusterPeerStatus[], isOver: boolean, extraMs: number = 0): ClusterRequest {
    const newest = present.at(-1)?.node ?? 0;
    return {
      type: "order",
      id: this.#id,
      newest,
      waitSeconds: Math.ceil((this.#settings.timeoutMs + extraMs) / 1_000),
      isOver,
    };
  }

  async #add(present: readonly ClusterPeerStatus[], owed: readonly ReleasedMachine[]): Promise<void> {
    const { provider } = this.#options;
    const { timeoutMs } = this.#settings;
    // Updates the order, because the machine's time to join starts when the provider has finished. It does no harm if
    // the cluster misses the update, or already has the new node.
    const say = (isOver: boolean): Promise<unknown> =>
      this.#options.ask(this.#orderOf(present, isOver)).catch(() => undefined);
    const name = await provider.add().catch(async (error: unknown) => {
      const hasStartedNone = error instanceof ProviderFailure && error.pauseMs === 0;
      await say(hasStartedNone);
      throw error;
    });
    await say(false);
    const isKnown = (node: ClusterPeerStatus): boolean => present.some((each) => each.name === node.name);
    // Each call may have started a machine that costs money. So the next call waits, whatever went wrong with this one.
    if (name !== undefined && present.some((node) => node.name === name)) {
      const text = `${provider.name} add printed ${name}, which was already in the cluster: it must print the new node's name, or nothing`;
      throw new ProviderFailure(text, timeoutMs);
    }
    // The provider has reused the name, so the former machine is gone.
    const former = owed.find((machine) => machine.name === name);
    if (former !== undefined) await this.#forget(former);
    const what = name ?? "a new node";
    this.#tell(`${provider.name} is starting ${what}`);
    const joined = await this.#until((nodes) => nodes.find((node) => node.isReady && !isKnown(node)));
    if (joined === undefined) {
      throw this.#broken(`${provider.name} add succeeded, but ${what} has not joined the cluster`);
    }
    const other = `, but ${provider.name} add printed ${name}. It will be asked to remove this node as ${joined.name}: check that it prints the node's name in the cluster`;
    this.#tell(`${joined.name} has joined${name === undefined || name === joined.name ? "" : other}`);
  }

  /** Drains a node, removes it from the cluster, and only then returns its machine. */
  async #giveBack({ name, node }: ClusterPeerStatus): Promise<void> {
    this.#tell(`draining ${name}`);
    await this.#repeat({ type: "drain", name, isCancelled: false });
    const machine = node === null ? undefined : { name, node };
    // Record the machine before removing the node, because afterwards only this record shows that it exists.
    if (machine !== undefined) await this.#repeat({ type: "machine", machine, isOwed: true });
    try {
      await this.#repeat({ type: "remove", name });
    } catch (error) {
      if (!(error instanceof QuipuError && error.code === "INVALID_ARGUMENT")) throw error;
      // An earlier request may have removed the node already. One that is still starting lists only itself.
      const { nodes, leader } = await this.#options.status();
      if (leader === null || nodes.some((each) => each.name === name)) throw error;
    }
    this.#away.delete(name);
    if (machine !== undefined) await this.#returnMachine(machine);
  }

  async #returnMachines(nodes: readonly ClusterPeerStatus[], { machines, draining }: PlanningStatus): Promise<void> {
    for (const machine of machines) {
      const present = nodes.find(({ name }) => name === machine.name);
      if (present === undefined) {
        const { atMs = 0 } = this.#pauses.get(machine.name) ?? {};
        if (this.#options.clock.monotonicMs() >= atMs) await this.#returnMachine(machine);
      } else if (present.node !== machine.node || !draining.includes(machine.name)) {
        // A new node has the name, or an operator has cancelled the drain.
        await this.#forget(machine);
      }
    }
  }

  async #forget(machine: ReleasedMachine): Promise<void> {
    await this.#repeat({ type: "machine", machine, isOwed: false });
    this.#pauses.delete(machine.name);
  }

  /**
   * Asks the provider to take back a machine. A failure blocks nothing else, because the cluster may need more nodes
   * meanwhile.
   */
  async #returnMachine(machine: ReleasedMachine): Promise<void> {
    const { provider, clock } = this.#options;
    const { name } = machine;
    try {
      await provider.remove(name);
    } catch (error) {
      if (!(error instanceof ProviderFailure)) throw error;
      const pauseMs = this.#pauseAfter(error, this.#pauses.get(name)?.pauseMs ?? 0);
      this.#pauses.set(name, { atMs: clock.monotonicMs() + pauseMs, pauseMs });
      return;
    }
    await this.#forget(machine);
    this.#tell(`${name} has left the cluster and was deprovisioned`);
  }

  /** Sends a request, and repeats it until the timeout if the operation takes longer than one request may. */
  async #repeat(request: ClusterRequest): Promise<void> {
    const untilMs = this.#options.clock.monotonicMs() + this.#settings.timeoutMs;
    for (;;) {
      try {
        await this.#options.ask(request);
        return;
      } catch (error) {
        // For example, the node was the leader, or still has replicas.
        const isInProgress =
          error instanceof QuipuError && (error.code === "OVERLOADED" || error.outcome === "unknown");
        if (!isInProgress || this.#isStopped || this.#options.clock.monotonicMs() >= untilMs) throw error;
        await this.#wait(this.#settings.checkIntervalMs);
      }
    }
  }

  #broken(text: string): ProviderFailure {
    const { timeoutMs } = this.#settings;
    return new ProviderFailure(`${text} after ${Math.round(timeoutMs / 1000)} s`, timeoutMs);
  }

  /**
   * Polls the status until `find` returns a value. Resolves to undefined after the timeout, or if the provisioner is
   * stopped.
   */
  async #until<T>(find: (nodes: readonly ClusterPeerStatus[]) => T | undefined): Promise<T | undefined> {
    const untilMs = this.#options.clock.monotonicMs() + this.#settings.timeoutMs;
    for (;;) {
      const status = await this.#options.status().catch(() => undefined);
      const found = status === undefined ? undefined : find(status.nodes);
      if (found !== undefined || this.#isStopped || this.#options.clock.monotonicMs() >= untilMs) return found;
      await this.#wait(this.#settings.checkIntervalMs);
    }
  }

  #wait(ms: number): Promise<void> {
    if (this.#isStopped) return Promise.resolve();
    return withTimeout(this.#options.clock, ms, new Promise<void>((resolve) => (this.#wake = resolve)));
  }

  /** Prints a line, unless it equals the previous one. */
  #tell(text: string): void {
    if (text !== this.#told) this.#options.tell(text);
    this.#told = text;
  }
}

// The interface to a source of machines: it starts nodes that join the cluster, and takes back nodes that the cluster
// no longer needs.

export interface NodeProvider {
  /** The provider's name for messages, such as "./provider". */
  readonly name: string;
  /** Requests a new node. Resolves, to its name if that is known, when the node is being started. */
  add(): Promise<string | undefined>;
  /**
   * Takes back a node that has left the cluster. Resolves when its machine is about to stop or is already gone. May be
   * called again after a failure.
   */
  remove(name: string): Promise<void>;
}

/** A failure of a provider, with a message for the operator. */
export class ProviderFailure extends Error {
  /** The time to wait before the provider is called again, in milliseconds. */
  readonly pauseMs: number;

  constructor(message: string, pauseMs: number = 0) {
    super(message);
    this.pauseMs = pauseMs;
  }
}
