/**
 * The counter workload, for a cluster with one shard. Each client is connected to one node. If that node dies or a
 * request times out, the client moves to another node and retries every request that has an idempotency key or a
 * session number.
 */
import type { CounterMachine } from "@quipu/state";
import { check } from "../failure.ts";
import { SimulatedClient } from "../model/client.ts";
import type { History } from "../model/history.ts";
import { Ledger } from "../model/ledger.ts";
import { Workload } from "../model/workload.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import type { ClusterHost } from "./host.ts";
import type { Load, LoadOptions } from "./load.ts";
import { Observations } from "./observations.ts";
import { RemoteHandler } from "./remote-handler.ts";

interface Seat {
  readonly client: SimulatedClient;
  host: ClusterHost;
  handler: RemoteHandler | undefined;
}

/** The one-way latency between a client and its node. */
const clientLatencyUs = 300;
/** The interval at which a client that only resolves unknown outcomes tries again. */
const resolveEveryUs = 20_000;
/**
 * The number of requests that a client retries at once during healing. Its timeout then allows for the slowest disks
 * and links.
 */
const resolvedAtOnceMax = 8;
const healedTimeoutUs = 5_000_000;

export class CounterLoad implements Load {
  readonly #options: LoadOptions;
  readonly #history: History;
  readonly #ledger = new Ledger();
  readonly #observations: Observations;
  readonly #workload: Workload;
  readonly #seats: readonly Seat[];
  #goesLeft: number;

  constructor(options: LoadOptions, history: History) {
    this.#options = options;
    this.#history = history;
    const { seed, split, swarm, hosts, scheduler } = options;
    this.#observations = new Observations(history, () => scheduler.nowUs, seed);
    this.#workload = new Workload(split(), swarm, history);
    this.#seats = Array.from({ length: swarm.clients }, (_, i) => {
      const { trace, guard } = options;
      const client = new SimulatedClient({
        name: `c${i}`,
        random: split(),
        workload: this.#workload,
        history,
        ledger: this.#ledger,
        trace,
        pipelineMax: swarm.pipelineMax,
        guard,
        nowUs: () => scheduler.nowUs,
        observer: this.#observations,
        readsOnly: i >= swarm.clients - swarm.readers,
      });
      return { client, host: hosts[i % hosts.length] as ClusterHost, handler: undefined };
    });
    this.#goesLeft = swarm.goes;
  }

  get progress(): number {
    return 1 - this.#goesLeft / this.#options.swarm.goes;
  }

  afterEvent(): void {
    const isFlushed = !this.#seats.some(({ client }) => client.hasUnflushed);
    check(isFlushed, "reply-order", () => "replies were delivered and not flushed");
  }

  get isResolved(): boolean {
    return !this.#seats.some(({ client }) => client.unresolvedCount + client.pendingCount > 0);
  }

  /** For each client: its node, the number of requests in progress, and the number with an unknown outcome. */
  get waiting(): string {
    return this.#seats
      .map(({ client, host }) => `node ${host.node}: ${client.pendingCount}+${client.unresolvedCount}`)
      .join(", ");
  }

  start(): void {
    for (const seat of this.#seats) this.#schedule(seat);
  }

  /**
   * Checks that a single node has recovered everything that was acknowledged before it started. With more nodes,
   * records are applied meanwhile, so nothing is checked.
   */
  checkRecovered({ process }: ClusterHost): void {
    const [machine] = process?.machines ?? [];
    if (this.#options.hosts.length > 1 || machine === undefined) return;
    const { acknowledgedLsn } = this.#ledger;
    check(
      machine.appliedLsn >= acknowledgedLsn,
      "acknowledged-lost",
      () => `recovery ends at ${machine.appliedLsn}, ${acknowledgedLsn} was acknowledged`,
    );
    this.#ledger.check(this.#history, machine);
  }

  /** Always true: each command is in one record, so it is finished once it is applied. */
  isQuiet(): boolean {
    return true;
  }

  checkStates([machine]: readonly CounterMachine[]): void {
    if (machine !== undefined) this.#ledger.check(this.#history, machine);
  }

  checkOrder(): void {
    this.#observations.check();
  }

  disconnected(incarnation: ProcessIncarnation): void {
    for (const seat of this.#seats) if (seat.handler?.incarnation === incarnation) this.#leave(seat);
  }

  #schedule(seat: Seat): void {
    const { scheduler, random, swarm, wanted } = this.#options;
    const thinkUs = wanted() === "new" ? random.below(2 * swarm.thinkUs) : resolveEveryUs;
    scheduler.schedule(thinkUs, undefined, () => {
      this.#options.guard(() => this.#go(seat));
      this.#schedule(seat);
    });
  }

  #go(seat: Seat): void {
    const { scheduler, swarm, wanted, random, afterGo } = this.#options;
    const { client } = seat;
    // The client stays scheduled: if the cluster turns out not to be quiet yet, there may be more to resolve.
    if (wanted() === "none") return;
    const timeoutUs = wanted() === "new" ? swarm.timeoutUs : Math.max(swarm.timeoutUs, healedTimeoutUs);
    if (scheduler.nowUs - client.oldestSentUs > timeoutUs) {
      seat.host.met("client timeout");
      this.#leave(seat);
      this.#move(seat);
    } else if (client.pendingCount === 0 && random.chance(1, 30)) this.#move(seat);
    const { host } = seat;
    const handler = host.isReachable || host.mayBeRead ? this.#handlerOf(seat) : undefined;
    if (handler === undefined) {
      this.#move(seat);
      return;
    }
    const server = { handler, isServing: host.isReachable };
    if (wanted() === "unresolved") {
      if (client.pendingCount === 0 && server.isServing) client.resolve(server, resolvedAtOnceMax);
      return;
    }
    this.#goesLeft -= 1;
    if (!this.#workload.isBounded && server.isServing) client.bound(server);
    client.go(server);
    afterGo(host);
  }

  #handlerOf(seat: Seat): RemoteHandler | undefined {
    const { scheduler, random } = this.#options;
    const { incarnation, process } = seat.host;
    if (seat.handler?.incarnation === incarnation) return seat.handler;
    const handler = process?.handler;
    if (handler === undefined) return undefined;
    seat.handler = new RemoteHandler({ handler, incarnation, scheduler, random, latencyUs: clientLatencyUs });
    return seat.handler;
  }

  #leave(seat: Seat): void {
    seat.client.disconnected();
    seat.handler = undefined;
  }

  /** Moves a client to a random node, unless it has requests in progress. */
  #move(seat: Seat): void {
    const { hosts, random } = this.#options;
    if (hosts.length === 1 || seat.client.pendingCount > 0) return;
    this.#leave(seat);
    seat.host = hosts[random.below(hosts.length)] as ClusterHost;
  }
}
