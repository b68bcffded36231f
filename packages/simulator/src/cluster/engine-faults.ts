/**
 * Makes an engine behave as badly as its contract allows: appends are lost, refused, or done without an answer. Some
 * appear long after their caller gave up, even in a later incarnation of the node.
 */
import { QuipuError, type Random } from "@quipu/core";
import type { Appended, VirtualLog } from "@quipu/log";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";

/** The rates of engine faults, per 10,000 appends. */
export interface EngineFaultRates {
  readonly appendLost: number;
  readonly appendAnswerLost: number;
  readonly appendRefused: number;
  readonly appendLate: number;
}

export interface EngineFaultOptions {
  readonly rates: EngineFaultRates;
  readonly scheduler: Scheduler;
  readonly incarnation: ProcessIncarnation;
  readonly random: Random;
  readonly faulty: () => boolean;
  readonly met: (fault: string) => void;
  /** The random source for the delay of a late record. */
  readonly lateness: Random;
  /**
   * Returns the node's current log, which may be of a later incarnation. Undefined if the node accepts no late append.
   */
  readonly lateLog: () => VirtualLog | undefined;
}

const perTenThousand = 10_000;
const answerUsMax = 5_000;
const lateAppendUsMax = 400_000;

export class EngineFaults {
  readonly #options: EngineFaultOptions;

  constructor(options: EngineFaultOptions) {
    this.#options = options;
  }

  append(log: VirtualLog, records: readonly Uint8Array[]): Promise<Appended> {
    const { random, rates, faulty, met } = this.#options;
    if (!faulty()) return log.append(records);
    let draw = random.below(perTenThousand);
    const hit = (chance: number): boolean => (draw -= chance) < 0;
    if (hit(rates.appendLost)) {
      met("append lost");
      return this.#fail(new QuipuError("LOG_APPEND_UNKNOWN", "simulated: the append was lost"));
    }
    if (hit(rates.appendRefused)) {
      met("append refused");
      return this.#fail(new QuipuError("OVERLOADED", "simulated: the engine takes nothing more"));
    }
    if (hit(rates.appendLate)) {
      met("append delayed past its end");
      this.#appendLater(records.map((record) => record.slice()));
      return this.#fail(new QuipuError("LOG_APPEND_UNKNOWN", "simulated: the append may appear later"));
    }
    if (hit(rates.appendAnswerLost)) {
      met("append's answer lost");
      const unknown = new QuipuError("LOG_APPEND_UNKNOWN", "simulated: the answer was lost");
      return log.append(records).then(() => this.#fail(unknown));
    }
    return log.append(records);
  }

  #appendLater(records: readonly Uint8Array[]): void {
    const { scheduler, lateness, lateLog } = this.#options;
    scheduler.schedule(lateness.below(lateAppendUsMax), undefined, () => {
      lateLog()
        ?.append(records)
        .catch(() => undefined);
    });
  }

  #fail(error: QuipuError): Promise<Appended> {
    const { scheduler, incarnation, random } = this.#options;
    return new Promise((_, reject) => {
      scheduler.schedule(random.below(answerUsMax), incarnation, () => reject(error));
    });
  }
}
