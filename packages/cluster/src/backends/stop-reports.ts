/**
 * Lets external-log nodes void a command (docs/design/state-machine.md#failed-commands). They cannot talk to each
 * other, so a node whose replica has stopped reports this in a register of the service, and polls the service for the
 * operator's decision.
 */
import type { MetadataStore, Register, Subscription } from "@quipu/log";
import { Controller, type ControllerContext, isBeyondRetry, voidedKey } from "@quipu/shard";
import { type ApplyFailure, commandIdText } from "@quipu/state";
import type { NodeNumbers } from "./node-numbers.ts";

export interface StopReportsOptions extends ControllerContext {
  readonly registers: MetadataStore;
  readonly numbers: NodeNumbers;
  readonly onFatal: (error: unknown) => void;
}

/** The interval at which a stopped node polls the service. Other nodes do not poll. */
const pollMs = 1_000;

export class StopReports {
  readonly #options: StopReportsOptions;
  #voided: Register | undefined;
  /** The report that still has to be stored in the service. */
  #report: string | undefined;

  constructor(options: StopReportsOptions) {
    this.#options = options;
  }

  /** The registers in which the operator's decision is stored. */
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

  /** Notes that this node's replica has stopped. The polling of {@link watch} stores the report. */
  stopped(failure: ApplyFailure): void {
    this.#report = reportOf(failure);
  }

  watch(onChange: () => void): Subscription {
    const { numbers, onFatal } = this.#options;
    const run = async (): Promise<void> => {
      try {
        if (this.#report !== undefined) await numbers.storeReport(this.#report);
        this.#report = undefined;
        await this.refresh();
        onChange();
      } catch (error) {
        if (!isBeyondRetry(error)) throw error;
        onFatal(error);
      }
    };
    const polls = new Controller(this.#options, { name: "stop reports", intervalMs: pollMs, reconcile: run });
    return { close: () => void polls.close() };
  }

  /**
   * Returns the other nodes that may have applied the command: all that have not stopped at it since their last start.
   */
  notStoppedAt(failure: ApplyFailure): Promise<readonly number[]> {
    return this.#options.numbers.othersWithout(reportOf(failure));
  }

  /** Declares these nodes lost for good. Their data directories can never start again. */
  async retire(nodes: readonly number[]): Promise<void> {
    for (const node of nodes) await this.#options.numbers.retire(node);
  }
}

function reportOf({ position, commandId }: ApplyFailure): string {
  return `stopped at ${position} in ${commandId === undefined ? "no command" : commandIdText(commandId)}`;
}
