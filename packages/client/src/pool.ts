/**
 * The links to all endpoints, one each, and what is learned from their requests: the link to use next (a Balancer), the
 * links to avoid, the usual latency, and the retry budget.
 */
import type { Clock, QuipuError } from "@quipu/core";
import { encodeCommand, replyText, type ReplyValue } from "@quipu/protocol";
import { type Balancer, createBalancer, LatencyQuantile, RetryBudget, retryBudgetDefaults } from "@quipu/routing";
import { type Address, type Endpoint, endpointName, endpointsMax } from "./endpoints.ts";
import { Link } from "./link.ts";
import type { ResolvedOptions } from "./options.ts";

/** A reply is overdue after this multiple of the 99th percentile of latency. */
const hedgeFactor = 4;
const slowestPerMille = 10;

/**
 * A reply is overdue after this time at the latest (unless `hedgeMinMs` is higher), so that a slow period does not make
 * the client wait too long.
 */
const hedgeMaxMs = 2000;

/** The end of an attempt. `refused` means a temporary refusal. */
export type AttemptResult = "succeeded" | "refused" | "lost";

export interface PoolEvents {
  ready(): void;
  lost(link: Link, cause: QuipuError): void;
}

export class Pool {
  /** False if there is one endpoint and no other can be discovered. Nothing is then measured, chosen or hedged. */
  readonly balanced: boolean;
  readonly budget: RetryBudget;
  readonly #address: Address;
  readonly #options: ResolvedOptions;
  readonly #clock: Clock;
  readonly #events: PoolEvents;
  readonly #balancer: Balancer;
  readonly #latencies = new LatencyQuantile();
  /** The links, in the order of the balancer's indexes. */
  readonly #links: Link[] = [];

  constructor(address: Address, options: ResolvedOptions, events: PoolEvents) {
    this.#address = address;
    this.#options = options;
    this.#clock = options.ports.clock;
    this.#events = events;
    this.balanced = address.endpoints.length > 1 || options.discover === true;
    this.#balancer = createBalancer({ policy: options.balancer, random: options.ports.random, zone: options.zone });
    this.budget = new RetryBudget(retryBudgetDefaults, this.#clock.monotonicMs());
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

  /** True if a link that is not in `avoid` is healthy. */
  hasHealthy(avoid: ReadonlySet<Link>, nowMs: number): boolean {
    return this.#links.some((link) => isGood(link, avoid) && !this.#balancer.isEjected(link.index, nowMs));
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
  }

  /** After this time without a reply, a batch is also sent through another endpoint. */
  get hedgeDelayMs(): number {
    const usualMs = this.#latencies.slowest(slowestPerMille);
    return Math.max(this.#options.hedgeMinMs, Math.min(hedgeMaxMs, hedgeFactor * usualMs));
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

  #add(endpoint: Endpoint): void {
    const name = endpointName(endpoint);
    const { weights, zones } = this.#options;
    const index = this.#balancer.add({ weight: weights[name] ?? 1, zone: zones[name] });
    const link = new Link(endpoint, index, this.#address, this.#options, {
      ready: () => {
        this.#balancer.setUp(index, true, this.#clock.monotonicMs());
        if (this.#options.discover === true) askForNodes(link, (nodes) => this.#learn(nodes));
        this.#events.ready();
      },
      lost: (_, cause) => {
        this.#balancer.setUp(index, false, this.#clock.monotonicMs());
        this.#events.lost(link, cause);
      },
    });
    this.#links.push(link);
    link.start();
  }

  #learn(nodes: readonly Endpoint[]): void {
    for (const node of nodes) {
      const known = this.#links.some((link) => endpointName(link.endpoint) === endpointName(node));
      if (!known && this.#links.length < endpointsMax) this.#add(node);
    }
  }
}

function isGood(link: Link, avoid: ReadonlySet<Link>): boolean {
  return link.connection !== undefined && !link.suspect && !avoid.has(link);
}

// Learns the other client addresses of a cluster from one node: `Q.CLUSTER` returns rows of name, host, port.

const portMax = 65_535;

/** Passes the endpoints of the reply to `learn`. Ignores servers that do not know the command or send another reply. */
function askForNodes(link: Link, learn: (nodes: readonly Endpoint[]) => void): void {
  const { connection } = link;
  if (connection === undefined) return;
  connection.expect({
    receive: (reply) => {
      const rows = Array.isArray(reply) ? (reply as readonly ReplyValue[]) : [];
      const nodes = rows.map(readNode).filter((node) => node !== undefined);
      if (nodes.length > 0) learn(nodes);
      return true;
    },
    lost: () => undefined,
  });
  connection.send(encodeCommand(["Q.CLUSTER"]));
}

function readNode(row: ReplyValue): Endpoint | undefined {
  if (!Array.isArray(row)) return undefined;
  const [, hostValue, portValue] = row as readonly ReplyValue[];
  const host = hostValue === undefined ? undefined : replyText(hostValue);
  const port = typeof portValue === "number" ? portValue : Number(portValue === undefined ? "" : replyText(portValue));
  if (host === undefined || host === "" || !Number.isInteger(port) || port < 1 || port > portMax) return undefined;
  return { host, port };
}
