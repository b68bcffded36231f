/** The interface of the coordinator that the router uses to run commands whose keys are on several shards. */
import type { QuipuError } from "@quipu/core";
import type { OnceCommand, Operation, OutcomeValue, TransactionCommand } from "@quipu/state";

export interface TransactionRunner {
  /**
   * Runs a command. Calls `answer` or `fail` once, after it has returned. `answer` gets the outcome that one state
   * machine with all the keys would give; refusals are outcomes of type "error". The command may have views of a
   * buffer, because it is copied before the call returns.
   *
   * The caller's later commands on the same keys have to wait for the answer. The primary shard reserves nothing before
   * the decision, so a later command could overtake this one.
   *
   * `user` is the sender of the command, for the logs.
   */
  run(
    command: Operation | TransactionCommand | OnceCommand,
    answer: (outcome: OutcomeValue) => void,
    fail: (error: QuipuError) => void,
    user?: string,
  ): void;
}
