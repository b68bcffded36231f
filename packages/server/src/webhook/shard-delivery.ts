/**
 * Chooses the warnings of a shard to send next, and tracks the point up to which all are delivered
 * (docs/design/state-machine.md#warnings).
 */
import type { CounterMachine, Warning } from "@quipu/state";

/** The age at which a warning is given up. It is longer than a weekend. */
const ageMsMax: number = 3 * 86_400_000;
const firstPauseMs = 1_000;
/** The longest pause between two attempts, so that a warning arrives soon after the receiver has recovered. */
const pauseMsMax = 60_000;

/** This node's attempts to deliver one warning. */
interface Attempts {
  /** The name of the warning's counter. It is cached because building it takes longer than everything else here. */
  readonly counter: string;
  /** True if the warning was delivered, or is too old to be. */
  isDone: boolean;
  failures: number;
  /** The earliest time of the next attempt. */
  nextMs: number;
}

export interface WarnedMachine extends Pick<CounterMachine, "logTimeMs"> {
  readonly warnings: Omit<CounterMachine["warnings"], "raisedAfter">;
}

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
 * Takes up to `count` warnings of several shards to send next. {@link ShardDelivery.ended} must be called for each.
 * Those with the fewest failures come first, so that warnings that the receiver refuses do not delay others, even if
 * only one is sent at a time.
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
  /** The attempts for each warning, kept for as long as the state has the warning. */
  readonly #attempts = new WeakMap<Warning, Attempts>();
  /**
   * The counters with a warning in flight. Their next warning has to wait, because a counter's warnings are delivered
   * in order.
   */
  readonly #busy = new Set<string>();
  givenUp = 0;

  /**
   * Returns the warnings that may be sent now: at most one for each counter, oldest first. It stops after `count` that
   * have never failed.
   */
  ready({ warnings, logTimeMs }: WarnedMachine, nowMs: number, count: number): readonly Ready[] {
    const found: Ready[] = [];
    const passed = new Set<string>();
    let fresh = 0;
    // Scan all waiting warnings, since one refused counter may have thousands ahead of the others.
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

  /** Records the end of an attempt. Returns the pause before the next one. */
  ended(warning: Warning, isDelivered: boolean, nowMs: number): number {
    const attempts = this.#attemptsOf(warning);
    this.#busy.delete(attempts.counter);
    attempts.isDone = isDelivered;
    if (isDelivered) return 0;
    attempts.nextMs = nowMs + Math.min(pauseMsMax, firstPauseMs * 2 ** attempts.failures);
    attempts.failures++;
    return attempts.nextMs - nowMs;
  }

  /** Returns the last warning up to which all are done. Undefined if the state already records that point. */
  confirmable({ warnings }: WarnedMachine): Warning | undefined {
    const waiting = warnings.after(warnings.deliveredUpTo);
    const open = waiting.findIndex((warning) => this.#attempts.get(warning)?.isDone !== true);
    return open < 0 ? waiting.at(-1) : waiting[open - 1];
  }
}
