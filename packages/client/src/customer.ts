/**
 * A customer: all keys with one hash tag, or those of them that begin with a prefix.
 *
 *   await client.customer("use:{acme}").setPeriod({ every: "month", zone: "Europe/Berlin", from: "2027-01-17" });
 *   const { keys } = await client.customer("{acme}").info();
 */
import { checkOptions, namedResult } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol/resp";
import { checkKey, checkText } from "./arguments.ts";
import { type ChangeOptions, optionWords, sendAlone, sendOnce } from "./commands.ts";
import { type CallOptions, callOptions } from "./deadline.ts";
import { invalidReply, itemsOf, type Operation, operation, readOnly, textOf } from "./operations.ts";
import { counterInfoOf } from "./reads.ts";
import { CustomerInfo, CustomerKey, type CustomerPeriod, PeriodResult } from "./results.ts";
import type { Transport } from "./transport.ts";
import { keyWindowsOf, rangeOptions, rangeWords, type WindowRange } from "./windows.ts";

/** A billing period. */
export interface Period {
  /** Its length: `month`, `quarter`, `year`, `week`, `day`, or a duration such as `30d`. */
  readonly every: string;
  /** The time zone, such as `Europe/Berlin`. Default: UTC. */
  readonly zone?: string;
  /**
   * The start of any one period, as a local date or time in `zone`: `2027-01-17` or `2027-01-17T09:30`. Months that lack
   * the day use their last one. Default: periods follow the calendar.
   */
  readonly from?: string;
}

/** Changes to a customer cannot be fenced by a lock. */
export type CustomerChangeOptions = Omit<ChangeOptions, "fence">;

const periodCommand: Operation = operation("Q.PERIOD", (reply) => {
  const { isNew, startMs, endMs } = namedResult("period", itemsOf(reply));
  return typeof startMs === "number" && typeof endMs === "number"
    ? new PeriodResult({ isNew: isNew === 1, startMs, endMs })
    : invalidReply;
});

const eraseCommand: Operation = operation("Q.ERASE", (reply) => (typeof reply === "number" ? reply : invalidReply));

const readCustomer: Operation = readOnly("Q.CUSTOMER", (reply) => {
  const { periodOf, period, startMs, endMs, keys } = namedResult("customer", itemsOf(reply));
  if (!Array.isArray(keys)) return invalidReply;
  const [of, text] = [textOf(periodOf), textOf(period)];
  const span = { startMs: Number(startMs), endMs: Number(endMs) };
  return new CustomerInfo({
    period: of === null || text === null ? null : { of, ...periodFrom(text), ...span },
    keys: itemsOf(keys).map(customerKeyOf),
  });
});

/** Parses `month ZONE Europe/Berlin FROM 2027-01-17`. */
function periodFrom(text: string): Pick<CustomerPeriod, "every" | "zone" | "from"> {
  const [, every = text, zone = "UTC", from = null] = /^(\S+)(?: ZONE (\S+))?(?: FROM (\S+))?$/.exec(text) ?? [];
  return { every, zone, from };
}

function customerKeyOf(reply: ReplyValue): CustomerKey {
  const [windows, { type, info }] = [keyWindowsOf(reply), namedResult("customerKey", itemsOf(reply))];
  const counter = counterInfoOf(windows.key, namedResult("info", itemsOf(info))) ?? null;
  return new CustomerKey({ ...windows, type: textOf(type) as CustomerKey["type"], counter });
}

/**
 * A handle for one customer's keys. `{acme}` covers every key with that hash tag, and `use:{acme}` only those that
 * begin with `use:`. You don't need to create a customer first. The user's permissions must cover the whole prefix.
 */
export class Customer {
  readonly name: string;
  readonly #transport: Transport;

  /** Use {@link Client.customer}. */
  constructor(name: string, transport: Transport) {
    checkKey(name);
    this.name = name;
    this.#transport = transport;
  }

  /**
   * Sets one billing period for all of the customer's windowed keys, including future ones. Current usage is kept and
   * only the end of the current window moves, so a change never grants a limit twice or skips a reset.
   * @throws QuipuError INVALID_ARGUMENT (an unknown length or zone, or no rule gives these keys windows), NOT_PERMITTED
   * without the `--rules` permission for the prefix
   */
  async setPeriod(period: Period, options: CustomerChangeOptions = {}): Promise<PeriodResult> {
    checkOptions(period, { every: true, zone: true, from: true });
    const { every, zone, from } = period;
    checkText(every, 'every (a length such as "month")');
    if (from !== undefined) checkText(from, 'from (a date such as "2027-01-17")');
    const words = ["EVERY", every, ...optionWords("ZONE", zone), ...optionWords("FROM", from)];
    return await this.#change(periodCommand, "Q.PERIOD", words, options);
  }

  /**
   * Closes the customer's windows and starts a full period now, with all limits available again. Later periods count
   * from this time. Runs once per `id`, such as the id of the payment for the new period. Open holds stay open and
   * count toward the closed windows. To change a limit within the period, use {@link Counter.setRule} instead.
   * @throws QuipuError ONLY_UP (a key can only increase), INVALID_ARGUMENT (the period was set for a longer prefix),
   * ABORTED (a window closed in the same millisecond: retry), and as {@link Customer.setPeriod}
   */
  async newPeriod(id: string, options: CustomerChangeOptions = {}): Promise<PeriodResult> {
    checkText(id, "the id of a new period");
    return await this.#change(periodCommand, "Q.NEWPERIOD", [id], options);
  }

  /**
   * Reads the period and all keys at one moment, with their limits, grants and windows. `range` selects the windows.
   * @throws QuipuError VALUE_TOO_LARGE, TOO_MANY_STEPS: ask for a shorter range or a longer prefix, or use
   * {@link Client.windows}
   */
  async info(range: WindowRange & CallOptions = {}): Promise<CustomerInfo> {
    checkOptions(range, { ...rangeOptions, ...callOptions });
    return await sendAlone(
      this.#transport,
      readCustomer,
      this.name,
      ["Q.CUSTOMER", this.name, ...rangeWords(range)],
      range,
    );
  }

  /**
   * Deletes the customer's keys, grants, rules, closed windows and period. Resolves to the number of keys. Grant ids
   * and idempotency keys stay used, so a retried webhook does not grant again.
   *
   * Erasing thousands of keys is not atomic, so stop admitting the customer's jobs first. This client's other calls may
   * wait until it finishes, and the count may be too low after a retry.
   * @throws QuipuError HELD (a hold is open), ONLY_UP (a key can only increase), NOT_PERMITTED without the `--rules`
   * permission for the prefix: nothing changed, unless its `outcome` is "unknown"
   */
  erase(options: CustomerChangeOptions = {}): Promise<number> {
    return this.#change(eraseCommand, "Q.ERASE", [], options);
  }

  async #change<Result>(
    command: Operation,
    name: string,
    words: readonly string[],
    options: CustomerChangeOptions,
  ): Promise<Result> {
    checkOptions(options, { idempotencyKey: true, ...callOptions });
    // Not in a batch, because a large customer needs all the steps of a request.
    return await sendOnce(this.#transport, command, [this.name], [name, this.name, ...words], options);
  }
}
