/**
 * The links to all endpoints, one each, and what is learned from their requests: the link to use next (a Balancer), the
 * links to avoid, the usual latency, and the retry budget.
 */
import { type Clock, formatAddress, type QuipuError } from "@quipu/core";
import { Balancer, LatencyQuantile, RetryBudget } from "@quipu/routing";
import { askForNodes, type ClusterNode } from "./discovery.ts";
import { type Address, type Endpoint, linksMax } from "./endpoints.ts";
import { Link } from "./link.ts";
import type { ResolvedOptions } from "./options.ts";

/** A reply is overdue after this multiple of the 99th percentile of latency. */
const hedgeFactor = 4;
const slowestPerMille = 10;

/**
 * A reply is overdue after this time at the latest (unless `minHedgeDelayMs` is higher), so that a slow period does not make
 * the client wait too long. It leaves another node a second to answer, of the two that a hung one may cost.
 */
const hedgeMaxMs = 1000;

/** A client that is in use asks for the nodes this often. They learn of each other's shards at the same pace. */
const refreshMs = 1000;

/** The end of an attempt. `refused` means a temporary refusal. */
export type AttemptResult = "succeeded" | "refused" | "lost";

export interface PoolEvents {
  ready(): void;
  /** Called with the cluster as a serving node sees it. */
  learned(nodes: readonly ClusterNode[]): void;
  lost(link: Link, cause: QuipuError): void;
}

export class Pool {
  /** False if there is one endpoint and no other can be discovered. Nothing is then measured, chosen or hedged. */
  readonly balanced: boolean;
  readonly budget: RetryBudget;
  /** What to add to the monotonic time to get the time of the cluster, according to the latest session. */
  clockOffsetMs = 0;
  readonly #address: Address;
  readonly #options: ResolvedOptions;
  readonly #clock: Clock;
  readonly #events: PoolEvents;
  readonly #balancer: Balancer;
  readonly #latencies = new LatencyQuantile();
  /** The links, in the order of the balancer's indexes. */
  readonly #links: Link[] = [];
  /** The links that owe an answer about the nodes. */
  readonly #asked = new Set<Link>();
  #refreshAtMs = 0;

  constructor(address: Address, options: ResolvedOptions, events: PoolEvents) {
    this.#address = address;
    this.#options = options;
    this.#clock = options.ports.clock;
    this.#events = events;
    this.balanced = address.endpoints.length > 1 || options.discover === true;
    this.#balancer = new Balancer({ policy: options.balancer, random: options.ports.random, zone: options.zone });
    this.budget = new RetryBudget(this.#clock.monotonicMs());
  }

  start(): void {
    for (const endpoint of this.#address.endpoints) this.#add(endpoint);
  }

  get links(): readonly Link[] {
    return this.#links;
  }

  /**
   * Picks a link to send on, or undefined if none is ready. A link with an overdue reply, or one in `avoid`, is used
   * only if there is no other. `present` is the link used so far.
   */
  pick(avoid: ReadonlySet<Link>, nowMs: number, present: Link | undefined): Link | undefined {
    if (!this.balanced) return this.#links[0]?.connection === undefined ? undefined : this.#links[0];
    const good = this.#balancer.pick(nowMs, (index) => isGood(this.#links[index] as Link, avoid), present?.index);
    const index = good ?? this.#balancer.pick(nowMs, (each) => this.#links[each]?.connection !== undefined);
    return index === undefined ? undefined : this.#links[index];
  }

  /** Returns a healthy link to the named node that is not in `avoid`, if there is one. */
  linkTo(node: string, avoid: ReadonlySet<Link>, nowMs: number): Link | undefined {
    return this.#links.find((link) => link.node === node && this.#isHealthy(link, avoid, nowMs));
  }

  #isHealthy(link: Link, avoid: ReadonlySet<Link>, nowMs: number): boolean {
    return isGood(link, avoid) && !this.#balancer.isEjected(link.index, nowMs);
  }

  /** True if a link that is not in `avoid` is healthy. */
  hasHealthy(avoid: ReadonlySet<Link>, nowMs: number): boolean {
    return this.#links.some((link) => this.#isHealthy(link, avoid, nowMs));
  }

  /** True if a link that is not in `avoid` answers at all, even with refusals. */
  hasAnswering(avoid: ReadonlySet<Link>): boolean {
    return this.#links.some((link) => isGood(link, avoid));
  }

  started(link: Link): void {
    if (this.balanced) this.#balancer.started(link.index);
  }

  /**
   * Records the end of a request sent at `sentAtMs`: a reply, or the loss of the connection. `awaited` is true if a
   * caller was still waiting for it.
   */
  finished(link: Link, sentAtMs: number, result: AttemptResult, awaited: boolean): void {
    if (result === "succeeded") link.succeeded();
    if (!this.balanced) return;
    const nowMs = this.#clock.monotonicMs();
    const latencyMs = nowMs - sentAtMs;
    if (result !== "lost") link.suspect = false;
    if (result === "succeeded" && awaited) this.#latencies.record(latencyMs);
    this.#balancer.finished(link.index, result === "succeeded" ? "succeeded" : "failed", latencyMs, nowMs);
    if (result === "succeeded" && nowMs >= this.#refreshAtMs) this.#refresh(link);
  }

  /** After this time without a reply, a batch is also sent through another endpoint. */
  get hedgeDelayMs(): number {
    const usualMs = this.#latencies.slowest(slowestPerMille);
    return Math.max(this.#options.minHedgeDelayMs, Math.min(hedgeMaxMs, hedgeFactor * usualMs));
  }

  /** Calls `done` once all sockets are closed. */
  close(done: () => void): void {
    let open = this.#links.length;
    for (const link of this.#links) {
      link.close(() => {
        open--;
        if (open === 0) done();
      });
    }
  }

  #add(endpoint: Endpoint, replaced?: Link): void {
    const name = formatAddress(endpoint);
    const { weights, zones } = this.#options;
    const index = this.#balancer.add({ weight: weights[name] ?? 1, zone: zones[name] }, replaced?.index);
    const link = new Link(endpoint, index, this.#address, this.#options, {
      ready: () => {
        this.#balancer.setUp(index, true, this.#clock.monotonicMs());
        this.#ask(link);
        this.#events.ready();
      },
      lost: (_, cause) => {
        this.#balancer.setUp(index, false, this.#clock.monotonicMs());
        this.#events.lost(link, cause);
      },
    });
    replaced?.close(() => undefined);
    this.#links[index] = link;
    link.start();
  }

  /**
   * Asks `working`, whose node has just served a request, and so is not cut off. Also asks the links that would
   * otherwise never be chosen as those of a leader.
   */
  #refresh(working: Link): void {
    for (const link of this.#links) if (link === working || link.suspect || link.node === "") this.#ask(link);
  }

  #ask(link: Link): void {
    const { discover, followLeaders } = this.#options;
    this.#refreshAtMs = this.#clock.monotonicMs() + refreshMs;
    if (!this.balanced || !(discover || followLeaders) || link.connection === undefined || this.#asked.has(link))
      return;
    this.#asked.add(link);
    askForNodes(link.connection, (nodes) => {
      this.#asked.delete(link);
      // By name, because a proxy or a DNS name hides the address that a node advertises.
      link.node = nodes.find(({ isSelf }) => isSelf)?.name ?? "";
      // A server without a name knows only the address to which it is bound.
      if (discover) this.#connectTo(nodes.filter(({ name }) => name !== ""));
      if (link.node === "") return;
      link.suspect = false;
      this.#events.learned(nodes);
    });
  }

  #connectTo(nodes: readonly ClusterNode[]): void {
    const listed = new Set([...this.#address.endpoints, ...nodes.map(({ endpoint }) => endpoint)].map(formatAddress));
    const known = new Set(this.#links.map(({ endpoint }) => formatAddress(endpoint)));
    const isGone = (link: Link): boolean => link.lastLoss !== undefined && !listed.has(formatAddress(link.endpoint));
    for (const { endpoint } of nodes) {
      if (known.has(formatAddress(endpoint))) continue;
      known.add(formatAddress(endpoint));
      // A new node takes the place of one that has left, so that a client outlives any number of them.
      const gone = this.#links.find(isGone);
      if (gone !== undefined || this.#links.length < linksMax) this.#add(endpoint, gone);
    }
  }
}

function isGood(link: Link, avoid: ReadonlySet<Link>): boolean {
  return link.connection !== undefined && !link.suspect && !avoid.has(link);
}
