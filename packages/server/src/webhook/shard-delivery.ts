/** Which warnings of a shard are to be sent next, and up to where all are delivered (decision 0053). */
import type { CounterMachine, Warning } from "@quipu/state";

/** Longer than a weekend. After that, nobody needs the warning any more. */
const ageMsMax: number = 3 * 86_400_000;
const firstPauseMs = 1_000;
/** A warning that was refused because the receiver was ill comes so soon after that is over. */
const pauseMsMax = 60_000;

/** What this node has done with a warning. */
interface Attempts {
  /** Its name: creating it takes longer than everything else here. */
  readonly counter: string;
  /** It was delivered, or is too old for that. */
  isDone: boolean;
  failures: number;
  /** When it may be sent again. */
  nextMs: number;
}

export type WarnedMachine = Pick<CounterMachine, "warnings" | "logTimeMs">;

/** A warning that may be sent now. */
interface Ready {
  readonly warning: Warning;
  readonly failures: number;
}

export interface LedShard {
  readonly shard: number;
  readonly machine: WarnedMachine;
  readonly delivery: ShardDelivery;
}

export interface Taken extends LedShard {
  readonly warning: Warning;
}

/**
 * The next warnings of several shards, up to `count`. {@link ShardDelivery.ended} has to follow each. Those that have failed least come first: so
 * warnings that the receiver refuses do not delay others, also if only one is sent at a time.
 */
export function takeNext(shards: readonly LedShard[], nowMs: number, count: number): readonly Taken[] {
  const ready = shards.flatMap((led) =>
    led.delivery.ready(led.machine, nowMs, count).map((each) => ({ ...led, ...each })),
  );
  ready.sort((left, right) => left.failures - right.failures || left.warning.atMs - right.warning.atMs);
  const taken = ready.slice(0, count);
  for (const { delivery, warning } of taken) delivery.began(warning);
  return taken;
}

export class ShardDelivery {
  /** As long as the state has the warning. */
  readonly #attempts = new WeakMap<Warning, Attempts>();
  /** Counters with a warning on its way: the next one has to wait, because a counter's warnings come in order. */
  readonly #busy = new Set<string>();
  givenUp = 0;

  /** One warning of each counter, the oldest first. It looks no further after `count` that have never failed. */
  ready({ warnings, logTimeMs }: WarnedMachine, nowMs: number, count: number): readonly Ready[] {
    const found: Ready[] = [];
    const passed = new Set<string>();
    let fresh = 0;
    // All of them: one refused counter may have thousands.
    for (const warning of warnings.after(warnings.deliveredUpTo)) {
      if (fresh === count) break;
      const attempts = this.#attemptsOf(warning);
      const { counter, failures } = attempts;
      if (attempts.isDone || passed.has(counter)) continue;
      const isBusy = this.#busy.has(counter);
      if (!isBusy && logTimeMs - warning.atMs > ageMsMax) {
        attempts.isDone = true;
        this.givenUp++;
        continue;
      }
      passed.add(counter);
      if (isBusy || attempts.nextMs > nowMs) continue;
      found.push({ warning, failures });
      if (failures === 0) fresh++;
    }
    return found;
  }

  #attemptsOf(warning: Warning): Attempts {
    let attempts = this.#attempts.get(warning);
    if (attempts === undefined) {
      const counter = `${warning.database}/${Buffer.from(warning.key).toString("latin1")}`;
      attempts = { counter, isDone: false, failures: 0, nextMs: 0 };
      this.#attempts.set(warning, attempts);
    }
    return attempts;
  }

  began(warning: Warning): void {
    this.#busy.add(this.#attemptsOf(warning).counter);
  }

  ended(warning: Warning, isDelivered: boolean, nowMs: number): void {
    const attempts = this.#attemptsOf(warning);
    this.#busy.delete(attempts.counter);
    attempts.isDone = isDelivered;
    if (isDelivered) return;
    attempts.nextMs = nowMs + Math.min(pauseMsMax, firstPauseMs * 2 ** attempts.failures);
    attempts.failures++;
  }

  /** The last warning before which all are done. Undefined: the state says so already. */
  confirmable({ warnings }: WarnedMachine): Warning | undefined {
    const waiting = warnings.after(warnings.deliveredUpTo);
    const open = waiting.findIndex((warning) => this.#attempts.get(warning)?.isDone !== true);
    return open < 0 ? waiting.at(-1) : waiting[open - 1];
  }
}
