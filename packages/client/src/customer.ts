/**
 * A customer: all keys with one hash tag, or those of them that begin with a prefix.
 *
 *   await client.customer("use:{acme}").setPeriod({ every: "month", zone: "Europe/Berlin", from: "2027-01-17" });
 *   const { keys } = await client.customer("{acme}").info();
 */
import crypto from "node:crypto";
import { checkOptions, namedResult } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol";
import { checkKey, checkText } from "./arguments.ts";
import { type ChangeOptions, optionWords, sendAlone, sendChange } from "./commands.ts";
import type { Lanes } from "./lanes.ts";
import { invalidReply, itemsOf, type Operation, operation, readOnly, textOf } from "./operations.ts";
import { counterInfoOf } from "./reads.ts";
import { CustomerInfo, CustomerKey, type CustomerPeriod, PeriodResult } from "./results.ts";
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

/** A lock cannot guard the changes of a customer. */
export type CustomerChangeOptions = Pick<ChangeOptions, "idempotencyKey">;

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
 * A handle for the keys of one customer. `{acme}` has every key with that hash tag, and `use:{acme}` those of them that
 * begin with `use:`. A customer need not be created. User rights must cover the whole prefix.
 */
export class Customer {
  readonly name: string;
  readonly #lanes: Lanes;

  /** Use {@link Client.customer}. */
  constructor(name: string, lanes: Lanes) {
    checkKey(name);
    this.name = name;
    this.#lanes = lanes;
  }

  /**
   * Gives one billing period to all keys of the customer whose rule has windows, including future keys. What is used
   * stays, and only the end of the current window moves, so a change neither gives a limit twice nor skips a reset.
   * @throws QuipuError INVALID_ARGUMENT (an unknown length or zone, or no rule gives these keys windows), NOT_PERMITTED
   * without the right `--rules` for the prefix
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
   * from this moment. It happens once for each `id`, such as that of the payment for the new period. Open holds stay
   * open, and count for the closed windows. To change a limit within the period, use {@link Counter.setRule} instead.
   * @throws QuipuError ONLY_UP (a key may only grow), INVALID_ARGUMENT (the period was set for a longer prefix), CONFLICT
   * (a window has closed in this very millisecond: retry), and as {@link Customer.setPeriod}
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
  async info(range: WindowRange = {}): Promise<CustomerInfo> {
    checkOptions(range, rangeOptions);
    return await sendAlone(this.#lanes, readCustomer, this.name, ["Q.CUSTOMER", this.name, ...rangeWords(range)]);
  }

  /**
   * Deletes all keys of the customer with their grants, rules and closed windows, and its period. Resolves to the
   * number of keys. Grant ids and idempotency keys stay used, so a repeated webhook does not grant again. Thousands of
   * keys are not deleted at one moment, so stop admitting the customer's jobs first. Other calls of this client may
   * wait until it is done, and the number may be too low if the call had to be retried.
   * @throws QuipuError HELD (a hold is open), ONLY_UP (a key may only grow), NOT_PERMITTED without the right `--rules`
   * for the prefix: nothing changed, unless its `outcome` is "unknown"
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
    checkOptions(options, { idempotencyKey: true });
    // Not in a batch, because a large customer needs all the steps of a request.
    const { idempotencyKey = crypto.randomUUID() } = options;
    return await sendChange(this.#lanes, command, [name, this.name, ...words], { idempotencyKey });
  }
}
