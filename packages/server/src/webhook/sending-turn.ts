/**
 * Chooses the external-log node that sends warnings, since these nodes have no leader
 * (docs/design/state-machine.md#warnings). The sender is the node that holds a lock in the replicated state. A node
 * asks for the lock only while it has something to send, so an idle node writes nothing.
 */
import type { Clock } from "@quipu/core";
import { type RequestHandler, submit } from "@quipu/shard";
import { type Operation, type OutcomeValue, systemDatabase } from "@quipu/state";

/** The lease of the lock. If the sender fails, another node continues after this time. */
const leaseMs = 30_000;
/** The interval at which the sender renews its lease, and the others try to take the lock. */
const askEveryMs = 10_000;
/** The name of the lock. It is in the system database, so clients cannot see it. */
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

  /** True if this node may send now. Call it repeatedly while there is something to send. */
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
    // Count the lease from before the request, so that it ends here before it ends in the state.
    this.#untilMs = nowMs + leaseMs;
  }

  /** Submits a request, and resolves to undefined if it fails. Any lease then expires by itself. */
  async #outcomeOf(request: Operation): Promise<OutcomeValue | undefined> {
    try {
      return (await submit(this.#handler, request)).outcome;
    } catch {
      return undefined;
    }
  }
}
