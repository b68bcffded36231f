/**
 * Sends the warnings of rules to a URL (docs/design/state-machine.md#warnings). The leader of a shard sends that
 * shard's warnings.
 *
 * The replicated state holds the warnings, and the position up to which they are delivered. So a new leader continues
 * from there. It resends, with the same ids, any warnings that were delivered but not yet recorded as such.
 */
import { createHash, createHmac } from "node:crypto";
import type { Clock } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { Controller, type ControllerMonitor } from "@quipu/shard";
import { type Operation, warnedName, type Warning } from "@quipu/state";
import { type LedShard, ShardDelivery, type Taken, takeNext, type WarnedMachine } from "./shard-delivery.ts";

export interface WebhookOptions {
  readonly url: string;
  readonly secrets: readonly Uint8Array[];
  /** Returns the shards that this node leads, by number. */
  readonly led: () => ReadonlyMap<number, WarnedMachine>;
  /** Submits an operation. Rejects if it is not applied. */
  readonly submit: (operation: Operation) => Promise<void>;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs" | "wallMs">;
  readonly log: Log;
  /** Gets the failed deliveries. */
  readonly monitor?: ControllerMonitor;
}

/** The interval between checks for new warnings. */
const checkIntervalMs = 200;
/** The maximum number of requests in flight to a receiver that answers. */
const requestsMax = 16;
/** The timeout of a request. Receivers of webhooks expect 15 to 30 seconds. */
const answerMsMax = 15_000;
const firstPauseMs = 500;
/** The longest pause between two attempts to reach a receiver that is down. */
const pauseMsMax = 10_000;

export class Webhook {
  readonly #options: WebhookOptions;
  readonly #deliveries = new Map<number, ShardDelivery>();
  /** The shards whose delivered position is being written to the log. */
  readonly #confirming = new Set<number>();
  /** The abort controllers of the requests in flight. */
  readonly #requests = new Set<AbortController>();
  readonly #loop: Controller;
  /** The number of failures since the last delivery. */
  #failures = 0;
  #pausedUntilMs = 0;
  delivered = 0;
  failed = 0;
  #givenUp = 0;

  constructor(options: WebhookOptions) {
    this.#options = options;
    const reconcile = (): void => this.#reconcile();
    this.#loop = new Controller(options, { name: "webhook", intervalMs: checkIntervalMs, reconcile });
  }

  /** The number of undelivered warnings on the shards that this node leads. */
  get waiting(): number {
    let count = 0;
    for (const { warnings } of this.#options.led().values()) count += warnings.after(warnings.deliveredUpTo).length;
    return count;
  }

  /** The number of warnings that were dropped because they were too old. */
  get givenUp(): number {
    return [...this.#deliveries.values()].reduce((sum, { givenUp }) => sum + givenUp, this.#givenUp);
  }

  /**
   * Aborts the requests in flight; the next leader sends them again. It does not wait for the log, which may have no
   * majority: a delivery that is not recorded there is repeated with the same id.
   */
  close(): void {
    void this.#loop.close();
    for (const request of this.#requests) request.abort();
  }

  #reconcile(): void {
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
    if (room > 0 && nowMs >= this.#pausedUntilMs) {
      for (const taken of takeNext(shards, nowMs, room)) void this.#deliver(taken);
    }
    for (const each of shards) this.#confirm(each);
  }

  async #deliver({ shard, delivery, warning }: Taken): Promise<void> {
    const problem = await this.#send(shard, warning);
    if (this.#loop.isClosed) return;
    const nowMs = this.#options.clock.monotonicMs();
    const pauseMs = delivery.ended(warning, problem === undefined, nowMs);
    if (problem === undefined) this.#succeeded();
    else this.#failedWith(problem, nowMs, pauseMs);
    this.#reconcile();
  }

  /** Sends one warning. Resolves to a description of the failure, or to undefined on success. */
  async #send(shard: number, warning: Warning): Promise<string | undefined> {
    const { url, secrets, clock } = this.#options;
    const message = messageOf(shard, warning);
    // Avoid AbortSignal.any with AbortSignal.timeout: Node.js 20 garbage-collects such a timeout.
    const request = new AbortController();
    const cancelTimer = clock.setTimer(answerMsMax, () => request.abort(`no response within ${answerMsMax / 1000} s`));
    this.#requests.add(request);
    try {
      const response = await fetch(url, {
        method: "POST",
        headers: headersOf(message, clock.wallMs(), secrets),
        body: message.body,
        // A redirect could send the warning anywhere, so the URL must be corrected in the settings instead.
        redirect: "manual",
        signal: request.signal,
      });
      await response.body?.cancel();
      return response.ok ? undefined : `it returned status ${response.status}`;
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
    if (this.#failures > 0) this.#options.log.info({ webhook: this.#host }, "the webhook is accepting warnings again");
    this.#failures = 0;
    this.#pausedUntilMs = 0;
  }

  #failedWith(error: string, nowMs: number, pauseMs: number): void {
    this.failed++;
    this.#loop.failed(`${this.#host} did not accept a warning: ${error}`, undefined, pauseMs);
    if (this.#failures === 0) {
      const text = "the webhook did not accept a warning; will retry for three days";
      this.#options.log.warn({ webhook: this.#host, error }, text);
    }
    this.#failures++;
    this.#pausedUntilMs = nowMs + Math.min(pauseMsMax, firstPauseMs * 2 ** (this.#failures - 1));
  }

  /** The host of the URL, for the log. The rest of the URL may be secret. */
  get #host(): string {
    return new URL(this.#options.url).host;
  }

  /** Records in the shard's log the position up to which all warnings are delivered. */
  #confirm({ shard, delivery, machine }: LedShard): void {
    if (this.#confirming.has(shard)) return;
    const last = delivery.confirmable(machine);
    if (last === undefined) return;
    const { database, key } = warnedName(last);
    this.#confirming.add(shard);
    this.#options
      .submit({ type: "deliverWarnings", database, key, upTo: last.position })
      // The next check tries again.
      .catch((error: unknown) => this.#loop.failed(error, shard))
      .finally(() => this.#confirming.delete(shard));
  }
}

// Builds the webhook message for a warning, signed according to Standard Webhooks 1.0.0
// (https://www.standardwebhooks.com).

export interface WebhookMessage {
  /** The message's id. It is the same in every attempt, whichever node makes it. */
  readonly id: string;
  readonly body: string;
}

export function messageOf(shard: number, warning: Warning): WebhookMessage {
  const { position, raisedAt = position, atMs, end, value, limit } = warning;
  const { database, key, field } = warnedName(warning);
  const data = {
    database,
    ...textOf("key", key),
    ...(field === null ? {} : textOf("field", field)),
    value: value.toString(),
    limit: limit.toString(),
    shard,
    position: raisedAt.lsn.toString(),
  };
  const body = JSON.stringify({ type: `counter.${end}`, timestamp: new Date(atMs).toISOString(), data });
  return { id: idOf(warning), body };
}

/** Derives the id of a message. It omits the shard's number, which changes when a split or merge moves the counter. */
function idOf({ database, key, position, raisedAt = position, atMs }: Warning): string {
  const name = `${database} ${raisedAt.lsn} ${raisedAt.index} ${atMs} `;
  return `warning_${createHash("sha256").update(name).update(key).digest("hex").slice(0, 32)}`;
}

/** Returns the JSON fields for a name. A name that is not UTF-8 is also given in Base64. */
function textOf(name: "key" | "field", bytes: Uint8Array): Readonly<Record<string, string>> {
  const text = new TextDecoder().decode(bytes);
  const isText = Buffer.compare(Buffer.from(text), bytes) === 0;
  return isText ? { [name]: text } : { [name]: text, [`${name}Base64`]: Buffer.from(bytes).toString("base64") };
}

/**
 * Returns the signed headers. `wallMs` is the time of this attempt; receivers refuse old messages, which prevents
 * replay attacks.
 */
export function headersOf(
  { id, body }: WebhookMessage,
  wallMs: number,
  secrets: readonly Uint8Array[],
): Readonly<Record<string, string>> {
  const seconds = Math.floor(wallMs / 1000);
  const sign = (secret: Uint8Array): string =>
    `v1,${createHmac("sha256", secret).update(`${id}.${seconds}.${body}`).digest("base64")}`;
  return {
    "content-type": "application/json",
    "webhook-id": id,
    "webhook-timestamp": String(seconds),
    "webhook-signature": secrets.map(sign).join(" "),
  };
}
