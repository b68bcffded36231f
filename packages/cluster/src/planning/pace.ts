/**
 * Paces the moves and leader changes that only balance the load (docs/design/sharding.md#pace). Each of them costs
 * clients something: a copy, a pause, and on a new node, code that is not compiled yet. So they come in rounds, like
 * the slow start of TCP. A round that clients have taken well doubles the next one. After any other, the planner waits
 * for them to recover, and begins again with one step.
 *
 * Clients are compared with how they fared just before the round, and not with a fixed limit. So an overloaded cluster
 * grows as fast as a healthy one.
 */
import type { PlannerSettings } from "../planner/planner-settings.ts";

/** How the clients of the whole cluster have fared in the last few seconds. */
export interface ClientService {
  readonly commandsPerSecond: number;
  /** The number of nodes that report a slow part or a waiting record. It shows the harm to clients with a fixed rate. */
  readonly laggingNodes: number;
}

/** Called once for each round after which clients suffer. */
export type OnSuffering = (before: ClientService, now: ClientService) => void;

/** Clients suffer below this share of their earlier rate. The rate varies by less from second to second. */
const rateShareMin = 0.85;
/**
 * The longest wait for clients to recover, in units of `roundMs`. Their load may have fallen for other reasons. A round
 * that is older tells nothing about the next one.
 */
const patienceRounds = 3;

interface Round {
  readonly atMs: number;
  readonly steps: number;
  readonly before: ClientService;
  /** True once the clients were seen to suffer after it. */
  hasHurt: boolean;
}

export class Pace {
  readonly #settings: Pick<PlannerSettings, "roundMs" | "splitCommandsMin">;
  readonly #onSuffering: OnSuffering;
  #last: Round | undefined;

  constructor(settings: Pick<PlannerSettings, "roundMs" | "splitCommandsMin">, onSuffering: OnSuffering) {
    this.#settings = settings;
    this.#onSuffering = onSuffering;
  }

  /** Returns the number of steps for balance that may begin now. */
  allowance(nowMs: number, service: ClientService): number {
    const { roundMs, splitCommandsMin } = this.#settings;
    const last = this.#last;
    const isBusy = ({ commandsPerSecond }: ClientService): boolean => commandsPerSecond >= splitCommandsMin;
    if (last === undefined || nowMs - last.atMs >= patienceRounds * roundMs) return isBusy(service) ? 1 : Infinity;
    if (!isBusy(last.before) && !isBusy(service)) return Infinity;
    if (nowMs - last.atMs < roundMs) return 0;
    if (!suffers(service, last.before)) return last.hasHurt ? 1 : 2 * last.steps;
    if (!last.hasHurt) this.#onSuffering(last.before, service);
    last.hasHurt = true;
    return 0;
  }

  /** Records that a plan has begun this many steps for balance. */
  began(nowMs: number, service: ClientService, steps: number): void {
    if (steps > 0) this.#last = { atMs: nowMs, steps, before: service, hasHurt: false };
  }
}

function suffers(now: ClientService, before: ClientService): boolean {
  return now.commandsPerSecond < rateShareMin * before.commandsPerSecond || now.laggingNodes > before.laggingNodes;
}
