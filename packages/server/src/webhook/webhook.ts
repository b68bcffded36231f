/**
 * Sends the warnings of rules to a URL (decision 0053). The node that leads a shard does it for that shard; of servers in front of a service, one
 * does it for all.
 *
 * The replicated state has the warnings, and up to where they are delivered. So the next leader goes on there; it repeats what was delivered but not
 * noted yet, with the same ids.
 */
import type { Clock } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { type Operation, warnedName, type Warning } from "@quipu/state";
import { type LedShard, ShardDelivery, type Taken, takeNext, type WarnedMachine } from "./shard-delivery.ts";
import { headersOf, messageOf } from "./warning-message.ts";

export interface WebhookSettings {
  readonly url: string;
  readonly secrets: readonly Uint8Array[];
}

export interface WebhookOptions extends WebhookSettings {
  /** The shards that this node leads, by their numbers. */
  readonly led: () => ReadonlyMap<number, WarnedMachine>;
  /** Rejects if the operation is not applied. */
  readonly submit: (operation: Operation) => Promise<void>;
  /** Asked while there is something to send. Undefined: this node sends the warnings of all shards in `led`. */
  readonly isOurTurn?: (() => boolean) | undefined;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs" | "wallMs">;
  readonly log: Log;
}

/** How long a warning waits at most before it is sent. */
const lookMs = 200;
/** At a time, to a receiver that answers. */
const requestsMax = 16;
/** As receivers of webhooks expect it: 15 to 30 seconds. */
const answerMsMax = 15_000;
const firstPauseMs = 500;
/** How often a receiver that is away is tried. */
const pauseMsMax = 10_000;

export class Webhook {
  readonly #options: WebhookOptions;
  readonly #deliveries = new Map<number, ShardDelivery>();
  /** Of shards whose position is being written to the log. */
  readonly #confirming = new Set<number>();
  /** One for each request in progress. */
  readonly #requests = new Set<AbortController>();
  #isClosed = false;
  #cancelLook: () => void;
  /** Since the last delivery. */
  #failures = 0;
  #pausedUntilMs = 0;
  delivered = 0;
  failed = 0;
  #givenUp = 0;

  constructor(options: WebhookOptions) {
    this.#options = options;
    this.#cancelLook = options.clock.setTimer(lookMs, () => this.#tick());
  }

  /** Warnings that are not delivered yet, of shards that this node leads. */
  get waiting(): number {
    let count = 0;
    for (const { warnings } of this.#options.led().values()) count += warnings.after(warnings.deliveredUpTo).length;
    return count;
  }

  /** Warnings that were too old. */
  get givenUp(): number {
    return [...this.#deliveries.values()].reduce((sum, { givenUp }) => sum + givenUp, this.#givenUp);
  }

  /**
   * What is on its way is given up, and the next leader sends it again. This does not wait for the log, which may have no majority: what is not noted
   * there comes again with the same id.
   */
  close(): void {
    this.#cancelLook();
    this.#isClosed = true;
    for (const request of this.#requests) request.abort();
  }

  #tick(): void {
    this.#cancelLook = this.#options.clock.setTimer(lookMs, () => this.#tick());
    this.#look();
  }

  #look(): void {
    const { clock } = this.#options;
    const led = this.#options.led();
    for (const [shard, delivery] of this.#deliveries) {
      if (led.has(shard)) continue;
      this.#givenUp += delivery.givenUp;
      this.#deliveries.delete(shard);
    }
    const shards = [...led].map(([shard, machine]): LedShard => {
      const delivery = this.#deliveries.get(shard) ?? new ShardDelivery();
      this.#deliveries.set(shard, delivery);
      return { shard, machine, delivery };
    });
    const nowMs = clock.monotonicMs();
    // A receiver that does not answer gets one request at a time.
    const room = this.#failures === 0 ? requestsMax - this.#requests.size : this.#requests.size === 0 ? 1 : 0;
    if (this.#isOurTurn(shards) && room > 0 && nowMs >= this.#pausedUntilMs) {
      for (const taken of takeNext(shards, nowMs, room)) void this.#deliver(taken);
    }
    for (const each of shards) this.#confirm(each);
  }

  #isOurTurn(shards: readonly LedShard[]): boolean {
    const { isOurTurn } = this.#options;
    if (isOurTurn === undefined) return true;
    const isWaiting = ({ machine: { warnings } }: LedShard): boolean =>
      warnings.after(warnings.deliveredUpTo, 1).length > 0;
    return shards.some(isWaiting) && isOurTurn();
  }

  async #deliver({ shard, delivery, warning }: Taken): Promise<void> {
    const problem = await this.#send(shard, warning);
    if (this.#isClosed) return;
    const nowMs = this.#options.clock.monotonicMs();
    delivery.ended(warning, problem === undefined, nowMs);
    if (problem === undefined) this.#succeeded();
    else this.#failedWith(problem, nowMs);
    this.#look();
  }

  /** Resolves to what went wrong. */
  async #send(shard: number, warning: Warning): Promise<string | undefined> {
    const { url, secrets, clock } = this.#options;
    const message = messageOf(shard, warning);
    // Not AbortSignal.any with AbortSignal.timeout: Node.js 20 collects such a timeout as garbage.
    const request = new AbortController();
    const cancelTimer = clock.setTimer(answerMsMax, () => request.abort(`no answer within ${answerMsMax / 1000} s`));
    this.#requests.add(request);
    try {
      const response = await fetch(url, {
        method: "POST",
        headers: headersOf(message, clock.wallMs(), secrets),
        body: message.body,
        // The URL is to be corrected in the settings: a redirection could lead the warning anywhere.
        redirect: "manual",
        signal: request.signal,
      });
      await response.body?.cancel();
      return response.ok ? undefined : `it answers with status ${response.status}`;
    } catch (error) {
      // fetch hides the reason in the cause.
      const { cause } = error as Error;
      return String(cause instanceof Error ? cause.message || (cause as NodeJS.ErrnoException).code : error);
    } finally {
      cancelTimer();
      this.#requests.delete(request);
    }
  }

  #succeeded(): void {
    this.delivered++;
    if (this.#failures > 0) this.#options.log.info({ webhook: this.#host }, "the webhook takes warnings again");
    this.#failures = 0;
    this.#pausedUntilMs = 0;
  }

  #failedWith(error: string, nowMs: number): void {
    this.failed++;
    if (this.#failures === 0) {
      const text = "the webhook did not take a warning; this is tried again for three days";
      this.#options.log.warn({ webhook: this.#host, error }, text);
    }
    this.#failures++;
    this.#pausedUntilMs = nowMs + Math.min(pauseMsMax, firstPauseMs * 2 ** (this.#failures - 1));
  }

  /** The rest of the URL may be secret. */
  get #host(): string {
    return new URL(this.#options.url).host;
  }

  /** Notes in the log of the shard up to where all is delivered. */
  #confirm({ shard, delivery, machine }: LedShard): void {
    if (this.#confirming.has(shard)) return;
    const last = delivery.confirmable(machine);
    if (last === undefined) return;
    const { database, key } = warnedName(last);
    this.#confirming.add(shard);
    this.#options
      .submit({ type: "deliverWarnings", database, key, upTo: last.position })
      // The next look tries again.
      .catch(() => undefined)
      .finally(() => this.#confirming.delete(shard));
  }
}
