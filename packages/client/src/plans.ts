/**
 * Plans: named sets of limits, and one call that enforces them.
 *
 *   const api = client.plans();
 *   await using pass = await api.admit("acme", { requests: 1 }, { estimate: { tokens: 4000 } });
 *   if (!pass.allowed) return pass.response();
 *   for await (const chunk of model(pass.signal)) pass.use({ tokens: chunk.tokens });
 */
import {
  checkOptions,
  namedResult,
  type OptionNames,
  type PlanChanges,
  type PlansFile,
  usageCsvEnd,
  usageCsvHeader,
  usageCsvRow,
  type UsageRow,
} from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol/resp";
import { checkRecord, refuseOptions } from "./arguments.ts";
import { optionWords, sendAlone } from "./commands.ts";
import { type CallOptions, callOptions, checkLimit } from "./deadline.ts";
import { invalidReply, itemsOf, type Operation, operation, readInteger, readOnly, textOf } from "./operations.ts";
import type { MeterAmounts } from "./passes/decision.ts";
import { checkCustomer, checkPrefix, invalid } from "./passes/input.ts";
import type { AdmitOptions, Book, Passes } from "./passes/keeper.ts";
import type { Pass } from "./passes/pass.ts";
import type { UnbookedPass } from "./passes/unbooked.ts";
import { PlanCustomer, type PlansAccess } from "./plan-customer.ts";
import { withJson } from "./results.ts";
import { everyKey, type Transport } from "./transport.ts";

export interface PlansOptions {
  /**
   * Gets what the client gives up on while no caller waits for it, for example because too many passes wait for the
   * server. Store it, and pass it to {@link Plans.resend} later. Without a handler, or if it throws or rejects, you get a
   * warning, and {@link Client.close} names the pass.
   */
  readonly onUnbooked?: (pass: UnbookedPass) => unknown;
}

export interface ApplyOptions extends CallOptions {
  /** If true, nothing changes, and the result says how many customers each change concerns. */
  readonly preview?: boolean;
}

/** Selects rows of usage. By default, those of the periods that are running. `timeoutMs` applies to each request. */
export interface UsageOptions extends CallOptions {
  /** A month such as `2027-01`: the periods that end in it, or at its end. */
  readonly period?: string;
  /** Instead of `period`: the periods that end after one time and until another, in milliseconds since the Unix epoch. */
  readonly afterMs?: number;
  readonly untilMs?: number;
  readonly customer?: string;
  /** The name of one allowance. */
  readonly limit?: string;
  /** Only this many of the largest customers of each allowance, largest first. At most 1,000. */
  readonly top?: number;
}

const usageOptions: OptionNames<UsageOptions> = {
  period: true,
  afterMs: true,
  untilMs: true,
  customer: true,
  limit: true,
  top: true,
  ...callOptions,
};

/** How many requests of a customer a limit with `enforce: false` would have refused. */
export interface RefusedCount {
  readonly customer: string;
  readonly limit: string;
  readonly count: bigint;
}

/** The default deadline of requests that read every customer. */
const scanTimeoutMs = 600_000;

function readJson(reply: ReplyValue): object | null {
  return JSON.parse(textOf(reply) ?? "null") as object | null;
}

const applyCommand: Operation = operation("Q.PLANS", (reply) => readJson(reply) ?? invalidReply);
const getCommand: Operation = readOnly("Q.PLANS", readJson);

const refusedCommand: Operation = readOnly("Q.PLANS", (reply) =>
  itemsOf(reply).map((row): RefusedCount => {
    const { customer, limit, count } = namedResult("wouldHaveRefused", itemsOf(row));
    return withJson({ customer: textOf(customer) ?? "", limit: textOf(limit) ?? "", count: readInteger(count) ?? 0n });
  }),
);

interface UsagePage {
  readonly cursor: string;
  readonly rows: readonly UsageRow[];
}

const usageCommand: Operation = readOnly("Q.USAGE", (reply) => {
  const [cursor, rows] = itemsOf(reply);
  return textOf(cursor) === null ? invalidReply : { cursor: textOf(cursor), rows: itemsOf(rows).map(usageRowOf) };
});

function usageRowOf(reply: ReplyValue): UsageRow {
  const { customer, limit, startMs, endMs, included, paid, debt, unconfirmed, isFinal } = namedResult(
    "usage",
    itemsOf(reply),
  );
  return withJson({
    customer: textOf(customer) ?? "",
    limit: textOf(limit) ?? "",
    startMs: Number(startMs),
    endMs: Number(endMs),
    included: readInteger(included) ?? 0n,
    paid: readInteger(paid) ?? 0n,
    debt: readInteger(debt) ?? 0n,
    unconfirmed: readInteger(unconfirmed) ?? 0n,
    isFinal: isFinal === 1,
  });
}

const noOptions: AdmitOptions = {};

/** A handle for the plans under one prefix, and for their customers. */
export class Plans {
  readonly prefix: string;
  readonly #book: Book;
  readonly #transport: Transport;
  readonly #keeper: Passes;
  readonly #access: PlansAccess;

  /** Use {@link Client.plans}. */
  constructor(
    prefix: string,
    options: PlansOptions,
    transport: Transport,
    keeper: Passes,
    counter: PlansAccess["counter"],
  ) {
    checkPrefix(prefix);
    checkOptions(options, { onUnbooked: true });
    const { onUnbooked } = options;
    if (onUnbooked !== undefined && typeof onUnbooked !== "function") throw invalid("onUnbooked must be a function");
    this.prefix = prefix;
    this.#book = { prefix, onUnbooked };
    this.#transport = transport;
    this.#keeper = keeper;
    this.#access = { prefix, transport, counter, get: (limit) => this.get(limit) };
  }

  /**
   * Decides whether the customer may do this now, by all limits of its plan together. The amounts in `use` are booked at
   * once. A refusal is a result, and changes nothing. So is an outage: see `ifUnavailable`.
   * @throws QuipuError INVALID_ARGUMENT (an unknown meter, a missing attribute, a customer without a plan), NOT_PERMITTED,
   * HOLD_ENDED (the pass with this `id` has ended or lapsed), INDOUBT (only with your own `id`)
   */
  admit(customer: string, use: MeterAmounts = {}, options: AdmitOptions = noOptions): Promise<Pass> {
    return this.#keeper.admit(this.#book, customer, use, options);
  }

  /**
   * Finishes a pass that another process has admitted ({@link Pass.detach}). `totals` are all that it has used besides
   * the amounts of its admission, so repeating the call is harmless. It is retried for six minutes; `timeoutMs` and
   * `signal` end only your wait.
   * @throws QuipuError NO_HOLD (no such pass), HOLD_ENDED (it was finished with less, or canceled), INVALID_ARGUMENT
   */
  async finish(customer: string, id: string, totals: MeterAmounts = {}, options: CallOptions = {}): Promise<void> {
    checkOptions(options, callOptions);
    checkLimit(options);
    await this.#transport.unfinished.wait(
      this.#keeper.end(this.#book, customer, id, "FINISH", totals),
      options,
      "unknown",
    );
  }

  /**
   * Undoes the admission of your own `id`, if you give up a request that you have not served. It is safe whether or not
   * the admission has arrived, and the id cannot be admitted afterwards. Usage that was reported stays booked. It is
   * retried like {@link Plans.finish}.
   */
  async cancel(customer: string, id: string, options: CallOptions = {}): Promise<void> {
    checkOptions(options, callOptions);
    checkLimit(options);
    await this.#transport.unfinished.wait(this.#keeper.end(this.#book, customer, id, "CANCEL", {}), options, "unknown");
  }

  /**
   * Sends what a client has given up on ({@link PlansOptions.onUnbooked}). Nothing counts twice.
   * @throws QuipuError IDEMPOTENCY_EXPIRED (the server no longer knows whether it has it), and as {@link Plans.finish}
   */
  async resend(pass: UnbookedPass, options: CallOptions = {}): Promise<void> {
    checkRecord(pass, "the pass");
    checkOptions(options, callOptions);
    checkLimit(options);
    await this.#transport.unfinished.wait(this.#keeper.resend(pass), options, "unknown");
  }

  /**
   * Returns the customer with this name. Sends no request, and you don't need to create a customer first.
   * @throws QuipuError INVALID_ARGUMENT (not 1 to 128 bytes, or it has a brace or a colon)
   */
  customer(name: string, options?: never): PlanCustomer {
    refuseOptions(options);
    checkCustomer(name);
    return new PlanCustomer(name, this.#access);
  }

  /**
   * Replaces all plans under the prefix in one write, and resolves to what has changed. Customers keep their usage. It
   * needs the permission to set rules.
   * @throws QuipuError INVALID_ARGUMENT: the message begins with the place in `plans`, and nothing has changed
   */
  async apply(plans: PlansFile, options: ApplyOptions = {}): Promise<PlanChanges> {
    checkRecord(plans, "the plans");
    checkOptions(options, { preview: true, ...callOptions });
    const { prefix = this.prefix } = plans;
    const { preview = false } = options;
    if (prefix !== this.prefix)
      throw invalid(`prefix: these plans are for ${prefix}, so use client.plans("${prefix}")`);
    if (typeof preview !== "boolean") throw invalid("preview must be true or false");
    // JSON has no bigints, and would write null for a number that is not finite.
    const json = JSON.stringify({ ...plans, prefix }, (_, value: unknown) =>
      typeof value === "bigint" || (typeof value === "number" && !Number.isFinite(value)) ? String(value) : value,
    );
    if (!preview) return await sendAlone(this.#transport, applyCommand, everyKey, ["Q.PLANS", "APPLY", json], options);
    const words = ["Q.PLANS", "APPLY", json, "PREVIEW"];
    return await sendAlone(this.#transport, getCommand, [prefix], words, { timeoutMs: scanTimeoutMs, ...options });
  }

  /** Reads the plans as they were last applied. Null if there are none. */
  async get(options: CallOptions = {}): Promise<PlansFile | null> {
    checkOptions(options, callOptions);
    return await sendAlone(this.#transport, getCommand, [this.prefix], ["Q.PLANS", "GET", this.prefix], options);
  }

  /**
   * Reads the usage for invoices: a row for each customer, allowance and period. Bill a row once it `isFinal`. For very
   * many customers, use {@link Plans.usageRows}.
   */
  async usage(options: UsageOptions = {}): Promise<readonly UsageRow[]> {
    const rows: UsageRow[] = [];
    for await (const row of this.usageRows(options)) rows.push(row);
    return rows;
  }

  /** Like {@link Plans.usage}, a page at a time. */
  async *usageRows(options: UsageOptions = {}): AsyncGenerator<UsageRow, void, undefined> {
    checkOptions(options, usageOptions);
    const { period, afterMs, untilMs, customer, limit, top } = options;
    const filter = [
      ...optionWords("PERIOD", period),
      ...optionWords("AFTER", afterMs),
      ...optionWords("UNTIL", untilMs),
      ...optionWords("CUSTOMER", customer),
      ...optionWords("LIMIT", limit),
      ...optionWords("TOP", top),
    ];
    const limited = top === undefined ? options : { timeoutMs: scanTimeoutMs, ...options };
    let cursor: string | undefined;
    do {
      const words = ["Q.USAGE", this.prefix, ...filter, ...optionWords("CURSOR", cursor)];
      const page: UsagePage = await sendAlone(this.#transport, usageCommand, [], words, limited);
      yield* page.rows;
      cursor = page.cursor;
    } while (cursor !== "0");
  }

  /** Like {@link Plans.usage}, as CSV. The last row has the state `end`, which shows that none is missing. */
  async usageCsv(options: UsageOptions = {}): Promise<string> {
    let text = usageCsvHeader;
    for await (const row of this.usageRows(options)) text += usageCsvRow(row);
    return text + usageCsvEnd;
  }

  /** Lists the customers whom each limit with `enforce: false` would have refused most often: `top` of them, default 10. */
  async wouldHaveRefused(options: Pick<UsageOptions, "limit" | "top"> & CallOptions = {}): Promise<RefusedCount[]> {
    checkOptions(options, { limit: true, top: true, ...callOptions });
    const filter = [...optionWords("LIMIT", options.limit), ...optionWords("TOP", options.top)];
    const words = ["Q.PLANS", "REFUSED", this.prefix, ...filter];
    return await sendAlone(this.#transport, refusedCommand, [], words, { timeoutMs: scanTimeoutMs, ...options });
  }
}
