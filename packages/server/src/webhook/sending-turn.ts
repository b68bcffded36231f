/**
 * Decides which of several servers sends the warnings, if they share a log in a service and so have no leader (decision 0053): the one that holds a
 * lock in the replicated state. A server asks for it only while it has something to send, so otherwise nothing is written.
 */
import type { Clock } from "@quipu/core";
import type { RequestHandler } from "@quipu/shard";
import { type Operation, type OutcomeValue, systemDatabase } from "@quipu/state";
import { submit } from "../common/promise-caller.ts";

/** If the server that sends fails, another one goes on after this time. */
const leaseMs = 30_000;
/** How often the server renews its lease, and the others ask whether it is free. */
const askEveryMs = 10_000;
/** Clients cannot see it. */
const lock = { database: systemDatabase, key: new TextEncoder().encode("webhook") };

export class SendingTurn {
  readonly #handler: RequestHandler;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #token: number | undefined;
  #untilMs = 0;
  #nextAskMs = 0;
  #isAsking = false;

  constructor(handler: RequestHandler, clock: Pick<Clock, "monotonicMs">) {
    this.#handler = handler;
    this.#clock = clock;
  }

  /** Whether this server may send now. Call it again and again while there is something to send. */
  isOurs(): boolean {
    const nowMs = this.#clock.monotonicMs();
    const isOurs = nowMs < this.#untilMs;
    if (!isOurs) this.#token = undefined;
    if (!this.#isAsking && nowMs >= this.#nextAskMs) void this.#ask(nowMs);
    return isOurs;
  }

  async #ask(nowMs: number): Promise<void> {
    this.#isAsking = true;
    this.#nextAskMs = nowMs + askEveryMs;
    const terms = { ...lock, leaseMs };
    const request: Operation =
      this.#token === undefined
        ? { type: "lock", ...terms, waitMs: 0, permits: 1, delayMs: 0, owner: null }
        : { type: "renewLock", ...terms, token: this.#token };
    const outcome = await this.#outcomeOf(request);
    this.#isAsking = false;
    if (outcome?.type !== "integer") return;
    if (request.type === "lock") this.#token = Number(outcome.value);
    // Counted from before the request, so it ends here first.
    this.#untilMs = nowMs + leaseMs;
  }

  /** Undefined: it is not known. Then the lease ends by itself. */
  async #outcomeOf(request: Operation): Promise<OutcomeValue | undefined> {
    try {
      return (await submit(this.#handler, request)).outcome;
    } catch {
      return undefined;
    }
  }
}
