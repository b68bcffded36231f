/**
 * Leases, through the real SDK over faulty sockets. Three clients serve a team of two customers, two of them from leases. One
 * of those is paused for longer than a lease lasts. Meanwhile the others use up the first customer's limits, and the second
 * customer is blocked. No limit may be passed, and once all clients have closed, the books equal what was admitted.
 */
import { type PlanDefinition, type PlansFile, QuipuError } from "@quipu/core";
import {
  allWindows,
  type CounterMachine,
  isTimeInDoubt,
  type OutcomeValue,
  type ReadOperation,
  sharedTag,
} from "@quipu/state";
import { type Client, connect, type Plans } from "quipudb-client";
import { leaseMs } from "quipudb-client/internal";
import type { LoadOptions } from "../cluster/load.ts";
import { RespNetwork } from "../cluster/resp-network.ts";
import { check } from "../failure.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { bytesOf } from "../text.ts";
import { ClientProcess } from "./client-process.ts";
import { checkRange, leasePrefixes, type Statement, statementOf, sum } from "./plan-accounts.ts";
import { applyPlans, canHavePlans, logTimesOf, readUntilAnswered } from "./plan-steps.ts";
import { type MixedWorkload, named, numberOf, type ReadState, type WorkloadOptions } from "./workload.ts";

const tokensEach = 3;
/** In requests. */
const sizes = { perSecond: 500, burst: 1_000, budget: 700, pool: 1_000, included: 300, credit: 2_000 } as const;
const periodMs = 4_000;
const keep = 1_000;
const burstLength = 12;
const burstUsMax = 150_000;
/** After a refusal, so that a limit that is used up costs few events. */
const refusedUsMax = 1_500_000;
/** The longest wait for the first lease, and for the plans to be used up after it has lapsed. */
const patienceUs = 2_000_000;
/** Ids are remembered for an hour, and so are the parts of passes under shared limits. */
const rememberedMs = 50 * 60_000;

function plansFile(prefix: string): PlansFile {
  const planWith = (budget: number): PlanDefinition => ({
    pace: { meter: "requests", per: "team", rate: `${sizes.perSecond}/second`, burst: sizes.burst },
    calls: { meter: "requests", max: "unlimited" },
    budget: { meter: "tokens", max: budget * tokensEach },
    // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
    monthly: { meter: "tokens", included: sizes.included * tokensEach, then: "credit", every: `${periodMs}ms`, keep },
  });
  const shared = { pool: { meter: "tokens", per: "team", max: sizes.pool * tokensEach } };
  const plans = { open: planWith(sizes.budget), blocked: planWith(0) };
  return { prefix, default: "open", plans, ...(prefix === leasePrefixes[0] && { shared }) };
}

interface Customer {
  readonly name: string;
  admitted: number;
  /** All of its requests. */
  begun: number;
  /** The requests that got no decision. Their cancellation cannot change a period that is final. */
  doubted: number;
  /** The virtual time at which its plan was known to be "blocked". */
  blockedAtUs: number;
  wasCharged: boolean;
}

interface Team {
  readonly name: string;
  readonly prefix: string;
  /** No shard had an earlier log time when it began. */
  readonly sinceMs: number;
  readonly customers: readonly [Customer, Customer];
  /** False if a client has given up on a report. */
  isExact: boolean;
}

interface Worker {
  readonly process: ClientProcess;
  readonly client: Client;
  readonly api: Plans;
  readonly isLocal: boolean;
  readonly requests: Promise<unknown>[];
  /** The customers for whom it has admitted from a lease. */
  readonly leased: Set<Customer>;
}

export class LeaseWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #load: LoadOptions;
  readonly #network: RespNetwork;
  readonly #teams: Team[] = [];
  #isFree = false;
  #ids = 0;

  constructor(options: WorkloadOptions, load: LoadOptions) {
    this.#options = options;
    this.#load = load;
    this.#network = new RespNetwork({ ...load, random: options.random });
  }

  async open(): Promise<void> {
    if (!(await canHavePlans(this.#options, this.#load))) return;
    await applyPlans(this.#options, leasePrefixes.map(plansFile));
    this.#isFree = true;
  }

  disconnected(incarnation: ProcessIncarnation): void {
    this.#network.disconnected(incarnation);
  }

  /** A team takes most of a run, so there is one at a time. */
  async step(): Promise<void> {
    if (!this.#isFree) return;
    this.#isFree = false;
    const { asker, random } = this.#options;
    const name = `team${this.#teams.length}`;
    const customerOf = (letter: string): Customer => ({
      name: name + letter,
      admitted: 0,
      begun: 0,
      doubted: 0,
      blockedAtUs: Infinity,
      wasCharged: false,
    });
    const team: Team = {
      name,
      prefix: leasePrefixes[random.below(2)] as string,
      sinceMs: Math.min(...logTimesOf(this.#load)),
      customers: [customerOf("a"), customerOf("b")],
      isExact: true,
    };
    this.#teams.push(team);
    const credit = { id: bytesOf("first"), amount: sizes.credit * tokensEach, expiresAtMs: null };
    const grant = (customer: Customer) =>
      asker.insist({ type: "grant", ...named(`${team.prefix}credit:{${customer.name}}`), ...credit });
    await Promise.all(team.customers.map(grant));
    const workers = await Promise.all([true, true, false].map((isLocal) => this.#start(team, isLocal)));
    const [victim, ...others] = workers as [Worker, ...Worker[]];
    let isOver = false;
    const serving = others.map((worker) => this.#serve(team, worker, () => isOver));
    await this.#suffer(team, victim);
    isOver = true;
    await Promise.all(serving);
    await Promise.all(workers.map((worker) => this.#close(team, worker)));
    this.#isFree = true;
  }

  async #start(team: Team, isLocal: boolean): Promise<Worker> {
    const { random } = this.#options;
    const process = new ClientProcess(this.#load.scheduler, random, this.#network.connectSocket);
    const uniqueId = (): string => `lessee${++this.#ids}`;
    const ports = {
      connectSocket: process.connectSocket,
      clock: process,
      random,
      uniqueId,
      failpoint: this.#load.failpoints.client,
    };
    for (;;) {
      try {
        const client = await connect(this.#network.address, {
          connectTimeoutMs: 2_000,
          maxBackoffMs: 300,
          silenceTimeoutMs: 1_500,
          ports,
        });
        const api = client.plans(team.prefix, { onUnbooked: () => void (team.isExact = false) });
        return { process, client, api, isLocal, requests: [], leased: new Set() };
      } catch (error) {
        if (!(error instanceof QuipuError) || error.code !== "CONNECTION_LOST") throw error;
      }
    }
  }

  async #serve(team: Team, worker: Worker, isOver: () => boolean): Promise<void> {
    const { asker } = this.#options;
    while (!isOver()) {
      const isAdmitted = await this.#burst(team, worker);
      await asker.pause(isAdmitted ? burstUsMax * (worker.isLocal ? 1 : 4) : refusedUsMax);
    }
  }

  /** Admits from leases, and is paused until they have lapsed. */
  async #suffer(team: Team, victim: Worker): Promise<void> {
    const { asker, random, effects, nowUs } = this.#options;
    const [first, second] = team.customers;
    const beginUs = nowUs();
    await this.#serve(team, victim, () => victim.leased.size === 2 || nowUs() > beginUs + patienceUs);
    victim.process.pause();
    await asker.insist({ type: "setPlan", ...named(`${team.prefix}{${second.name}}`), plan: bytesOf("blocked") });
    second.blockedAtUs = nowUs();
    // Some victims wake just as their leases lapse. A read of the books would let the lapse win that race.
    const isRacing = random.chance(1, 4);
    const untilUs = nowUs() + 1_000 * leaseMs + (isRacing ? 0 : patienceUs);
    while (nowUs() < untilUs) await asker.pause(Math.min(untilUs - nowUs() + burstUsMax, refusedUsMax));
    if (!isRacing) {
      const { periods } = statementOf(await readUntilAnswered(this.#options, readOf(team, first)));
      first.wasCharged = [...periods.values()].some(({ unconfirmed }) => unconfirmed > 0);
      if (first.wasCharged) effects.count("lease charged");
    }
    const blind = (["monotonic", "wall", undefined] as const)[random.below(3)];
    victim.process.resume(blind, () => void this.#burst(team, victim));
  }

  /** Resolves to true if a request of the first customer is admitted. */
  async #burst(team: Team, worker: Worker): Promise<boolean> {
    const count = worker.isLocal ? burstLength : 2;
    const requests = team.customers.flatMap((customer) =>
      Array.from({ length: count }, () => this.#request(team, customer, worker)),
    );
    const all = Promise.all(requests).catch((error: unknown) => (this.#load.fail(error), []));
    worker.requests.push(all);
    return (await all).slice(0, count).includes(true);
  }

  async #request(team: Team, customer: Customer, { api, isLocal, leased }: Worker): Promise<boolean> {
    const { effects, nowUs } = this.#options;
    const { scheduler, swarm } = this.#load;
    const [beginUs, events] = [nowUs(), scheduler.events];
    customer.begun++;
    const options = { per: { team: team.name }, local: isLocal };
    const pass = await api
      .admit(customer.name, { requests: 1, tokens: tokensEach }, options)
      .catch((error: unknown) => {
        // The time of the id is too far from that of a node whose clock was set.
        const isOfClock =
          error instanceof QuipuError && ["INVALID_ARGUMENT", "IDEMPOTENCY_EXPIRED"].includes(error.code);
        if (!isOfClock || swarm.wallJumps === 0) throw error;
        team.isExact = false;
        return undefined;
      });
    if (pass?.allowed !== true) {
      if (pass === undefined || pass.outage !== undefined) customer.doubted++;
      if (pass?.verdict === "NEVER" && customer.blockedAtUs === Infinity) effects.count("limit reached with leases");
      return false;
    }
    customer.admitted++;
    if (scheduler.events === events) {
      leased.add(customer);
      effects.count("admitted from a lease");
      if (team.prefix === leasePrefixes[0]) effects.count("lease under a shared limit");
    }
    const lateMs = (beginUs - customer.blockedAtUs) / 1_000;
    check(lateMs < leaseMs, "plan-limit", () => `${customer.name} was admitted ${lateMs} ms after it was blocked`);
    this.#checkLimits(team, customer);
    return true;
  }

  #checkLimits(team: Team, { name, admitted }: Customer): void {
    const fits = (owner: string, count: number, size: number, limit: string): void =>
      check(count <= size, "plan-limit", () => `${owner} got ${count} requests, but its ${limit} allows ${size}`);
    const elapsedMs = Math.max(...logTimesOf(this.#load)) - team.sinceMs;
    fits(name, admitted, sizes.budget, "budget");
    fits(name, admitted, sizes.burst + (sizes.perSecond * elapsedMs) / 1_000, "rate");
    if (team.prefix === leasePrefixes[0])
      fits(
        team.name,
        sum(team.customers, (each) => each.admitted),
        sizes.pool,
        "pool",
      );
  }

  async #close(team: Team, { client, requests }: Worker): Promise<void> {
    await Promise.all(requests);
    await client.close({ timeoutMs: 600_000 }).catch((error: unknown) => {
      if (!(error instanceof QuipuError)) throw error;
      team.isExact = false;
    });
  }

  checkState(read: ReadState, machines: readonly CounterMachine[]): void {
    const nowMs = Math.max(...machines.map(({ logTimeMs }) => logTimeMs));
    for (const team of this.#teams.filter(({ sinceMs }) => nowMs - sinceMs < rememberedMs)) {
      const outcomes = team.customers.map((customer) => read(readOf(team, customer)));
      if (outcomes.some(isTimeInDoubt)) continue;
      const budgets = team.customers.map((customer, at) =>
        this.#checkBooks(team, customer, statementOf(outcomes[at] as OutcomeValue)),
      );
      if (team.prefix !== leasePrefixes[0]) continue;
      const pool = numberOf(read({ type: "get", ...named(`${team.prefix}pool:${sharedTag}:${team.name}`) }));
      const total = sum(budgets, (each) => each);
      check(
        pool === total,
        "shared-limit",
        () => `the pool of ${team.name} is ${pool}, but its customers have used ${total}`,
      );
    }
  }

  /** Returns the tokens that the customer has used. */
  #checkBooks({ isExact }: Team, customer: Customer, { calls, budget, credit, periods }: Statement): number {
    const { name, admitted, begun, doubted, wasCharged } = customer;
    const all = [...periods.values()];
    const [paid, unconfirmed] = [sum(all, (each) => each.paid), sum(all, (each) => each.unconfirmed)];
    const billed = sum(all, ({ included, debt }) => included + debt) + paid;
    checkRange(`calls of ${name}`, calls, isExact ? { least: admitted, most: admitted } : { least: 0, most: begun });
    checkRange(`the invoice of ${name}`, billed, { least: budget, most: budget + doubted * tokensEach });
    const isRight = budget === calls * tokensEach && unconfirmed === 0 && credit + paid === sizes.credit * tokensEach;
    check(isRight, "books", () => `${name} has ${JSON.stringify({ calls, budget, credit, periods: [...periods] })}`);
    if (wasCharged) this.#options.effects.count("charge corrected");
    return budget;
  }
}

const readOf = ({ prefix }: Team, { name }: Customer): Extract<ReadOperation, { readonly type: "customer" }> => ({
  type: "customer",
  ...named(`${prefix}{${name}}`),
  range: allWindows,
});
