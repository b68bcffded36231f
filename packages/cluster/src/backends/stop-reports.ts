/**
 * Lets nodes in front of a service void a command (decision 0064). They cannot ask each other, so a node whose replica has
 * stopped says so in a register of the service, and looks there for the operator's decision.
 */
import type { Clock, Random } from "@quipu/core";
import type { MetadataStore, Register, Subscription } from "@quipu/log";
import { isBeyondRetry, Recurring, voidedKey } from "@quipu/shard";
import { type ApplyFailure, linePlaceText } from "@quipu/state";
import type { NodeNumbers } from "./node-numbers.ts";

export interface StopReportsOptions {
  readonly registers: MetadataStore;
  readonly numbers: NodeNumbers;
  readonly clock: Pick<Clock, "setTimer">;
  readonly random: Random;
  readonly onFatal: (error: unknown) => void;
}

/** Only a stopped node asks the service. */
const pollMs = 1_000;

export class StopReports {
  readonly #options: StopReportsOptions;
  #voided: Register | undefined;
  /** Not stored yet. */
  #report: string | undefined;

  constructor(options: StopReportsOptions) {
    this.#options = options;
  }

  /** Where the operator's decision is stored. */
  get registers(): MetadataStore {
    return this.#options.registers;
  }

  /** Reads which commands are voided. Call it before a replica starts. */
  async refresh(): Promise<void> {
    this.#voided = await this.#options.registers.get(voidedKey);
  }

  known(key: string): Register | undefined {
    return key === voidedKey ? this.#voided : undefined;
  }

  /** The replica of this node has stopped. The report is stored while somebody watches. */
  stopped(failure: ApplyFailure): void {
    this.#report = reportOf(failure);
  }

  watch(onChange: () => void): Subscription {
    const { clock, random, numbers, onFatal } = this.#options;
    const run = async (): Promise<void> => {
      try {
        if (this.#report !== undefined) await numbers.storeReport(this.#report);
        this.#report = undefined;
        await this.refresh();
        onChange();
      } catch (error) {
        if (isBeyondRetry(error)) onFatal(error);
      }
    };
    const polls = new Recurring({ clock, random, everyMs: pollMs, run });
    return { close: () => void polls.close() };
  }

  /** The other nodes that may have applied the command: all that have not stopped at it since their last start. */
  notStoppedAt(failure: ApplyFailure): Promise<readonly number[]> {
    return this.#options.numbers.othersWithout(reportOf(failure));
  }

  /** These nodes are lost for good. Their data directories can never start again. */
  async retire(nodes: readonly number[]): Promise<void> {
    for (const node of nodes) await this.#options.numbers.retire(node);
  }
}

function reportOf({ position, place }: ApplyFailure): string {
  return `stopped at ${position} in ${place === undefined ? "no command" : linePlaceText(place)}`;
}
