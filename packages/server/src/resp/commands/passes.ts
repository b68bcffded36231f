/** The commands that decide under a customer's plan: `Q.ADMIT api:{acme} ID job-7 USE requests 1 ESTIMATE tokens 4000`. */
import { type Attribute, type Demand, planLimits } from "@quipu/state";
import {
  type CommandArguments,
  formatInteger,
  int64At,
  integerAt,
  isWord,
  keyAt,
  type OperationCommand,
  operationRows,
  type Plan,
  type PlanContext,
  Refusal,
  textAt,
} from "@quipu/state/redis";

/** For clients that don't renew their passes. */
export const defaultLifetimeMs = 60_000;

const { amountMax, metersMax, lifetimeMaxMs } = planLimits;

type Amounts = { -readonly [Name in keyof Demand]: Demand[Name] };

/** The options of a command, in any order. */
class Options {
  id: Uint8Array | null = null;
  bornAtMs: number | null = null;
  lifetimeMs: number = defaultLifetimeMs;
  step: "renew" | "finish" | "cancel" = "renew";
  /** LEASE of an admission, or LOCAL of a report. */
  isOfLease: true | undefined = undefined;
  readonly meters: Amounts[] = [];
  readonly attributes: Attribute[] = [];
  readonly #args: CommandArguments;

  /** `allowed` has the options of the command, in lower case. */
  constructor(args: CommandArguments, from: number, allowed: readonly string[]) {
    this.#args = args;
    for (let at = from; at < args.length;) {
      const word = args[at] as Uint8Array;
      const option = allowed.find((each) => isWord(word, each));
      if (option === undefined)
        throw new Refusal(`ERR expected ${allowed.join(", ").toUpperCase()}, not ${textAt(args, at)}`);
      at += 1 + this.#read(option, at + 1);
    }
    if (this.meters.length > metersMax || this.attributes.length > metersMax)
      throw new Refusal(`ERR a decision can have at most ${metersMax} meters and ${metersMax} attributes`);
  }

  /** Reads the values of an option, and returns their number. */
  #read(option: string, at: number): number {
    const args = this.#args;
    if (option === "finish" || option === "cancel") {
      if (this.step !== "renew") throw new Refusal("ERR give only one of FINISH and CANCEL");
      this.step = option;
      return 0;
    }
    if (option === "lease" || option === "local") {
      this.isOfLease = true;
      return 0;
    }
    const count = option === "id" || option === "at" || option === "for" ? 1 : 2;
    if (at + count > args.length)
      throw new Refusal(`ERR ${option.toUpperCase()} needs ${count === 1 ? "a value" : "a name and a value"}`);
    const first = args[at] as Uint8Array;
    if (option === "id") this.id = first;
    else if (option === "at") this.bornAtMs = timeAt(args, at);
    else if (option === "for") this.lifetimeMs = lifetimeAt(args, at);
    else if (option === "per") this.attributes.push({ name: first, value: args[at + 1] as Uint8Array });
    else this.#readAmount(option === "use" ? "known" : option === "total" ? "used" : "estimate", at);
    return count;
  }

  #readAmount(field: "known" | "used" | "estimate", at: number): void {
    const args = this.#args;
    const name = args[at] as Uint8Array;
    const amount = int64At(args, at + 1, notAnAmount);
    if (typeof amount !== "number" || amount < 0 || amount > amountMax)
      throw new Refusal(`ERR the amount of ${textAt(args, at)} must be between 0 and ${amountMax}`);
    // Beyond the limit, the command is refused anyway.
    let meter =
      this.meters.length > metersMax ? undefined : this.meters.find((each) => Buffer.compare(each.name, name) === 0);
    if (meter === undefined) this.meters.push((meter = { name, known: null, estimate: null, used: null }));
    if (meter[field] !== null) throw new Refusal(`ERR ${textAt(args, at - 1)} names ${textAt(args, at)} twice`);
    meter[field] = amount;
  }
}

const notAnAmount = "ERR the amount of a meter must be a whole number";

function timeAt(args: CommandArguments, at: number): number {
  const text = "ERR AT needs a Unix time in milliseconds";
  const timeMs = integerAt(args, at, text);
  if (timeMs < 0) throw new Refusal(text);
  return timeMs;
}

function lifetimeAt(args: CommandArguments, at: number): number {
  const text = `ERR FOR needs a number of milliseconds between 1 and ${lifetimeMaxMs}`;
  const ms = integerAt(args, at, text);
  if (ms < 1 || ms > lifetimeMaxMs) throw new Refusal(text);
  return ms;
}

const admitOptions = ["use", "estimate", "per", "id", "at", "for", "lease"];
const reportOptions = ["total", "finish", "estimate", "use", "per", "at", "for", "cancel", "local"];

function planAdmit(args: CommandArguments, { database }: PlanContext): Plan {
  const { id, bornAtMs, lifetimeMs, meters, attributes, isOfLease: isLease } = new Options(args, 2, admitOptions);
  if (isLease && (id === null || meters.length === 0 || meters.some(({ known }) => known !== null)))
    throw new Refusal("ERR LEASE needs an ID and an ESTIMATE, and takes no USE");
  const key = keyAt(args, 1);
  return {
    operation: { type: "admit", database, key, id, meters, attributes, bornAtMs, lifetimeMs, isLease },
    format: formatInteger,
  };
}

function planReport(args: CommandArguments, { database }: PlanContext): Plan {
  const { step, bornAtMs, lifetimeMs, meters, attributes, isOfLease: isLocal } = new Options(args, 3, reportOptions);
  const [key, id] = [keyAt(args, 1), args[2] as Uint8Array];
  return {
    operation: { type: "report", database, key, id, step, meters, attributes, bornAtMs, lifetimeMs, isLocal },
    format: formatInteger,
  };
}

const ofPlan = { since: "2.0.0", complexity: "O(N) where N is the number of limits in the plan" };
const timeSyntax = "[AT unix-time-milliseconds] [FOR milliseconds]";
const amountSyntax = "[USE meter count ...] [ESTIMATE meter count ...]";
const perSyntax = "[PER attribute value ...]";

export const passCommands: readonly OperationCommand[] = operationRows("quipu", [
  {
    ...ofPlan,
    name: "q.admit",
    syntax: `key [ID id] [LEASE] ${timeSyntax} ${amountSyntax} ${perSyntax}`,
    flags: ["write", "denyoom", "no_multi"],
    summary: "Admit a request under all limits of its customer's plan, or under none",
    plan: planAdmit,
  },
  {
    ...ofPlan,
    name: "q.report",
    syntax: `key id [FINISH | CANCEL] [LOCAL] ${timeSyntax} [TOTAL meter count ...] ${amountSyntax} ${perSyntax}`,
    flags: ["write", "no_multi"],
    summary: "Book the total usage of a pass, and renew, grow, finish or cancel it",
    plan: planReport,
  },
  {
    name: "q.plan",
    since: "2.0.0",
    syntax: "key (plan | DEFAULT)",
    flags: ["write", "denyoom", "no_multi"],
    summary: "Move a customer to a plan, keeping its usage",
    plan(args, { database }) {
      const word = args[2] as Uint8Array;
      const plan = isWord(word, "default") ? null : word;
      return { operation: { type: "setPlan", database, key: keyAt(args, 1), plan }, format: formatInteger };
    },
  },
  {
    ...ofPlan,
    name: "q.limits",
    syntax: `key ${perSyntax}`,
    flags: ["readonly", "no_multi"],
    summary: "Show a customer's plan, and what is left of each limit",
    plan(args, { database }) {
      const { attributes } = new Options(args, 2, ["per"]);
      return { operation: { type: "limits", database, key: keyAt(args, 1), attributes }, format: formatInteger };
    },
  },
]);
