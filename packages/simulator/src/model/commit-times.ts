/**
 * Checks that all shards get the same commit time for a transaction, whichever node finishes it. Otherwise a restore to
 * one moment could take the finish of one shard, and not that of another.
 */
import { commandsOf } from "@quipu/state";
import { check } from "../failure.ts";

export class CommitTimes {
  readonly #timesMs = new Map<string, number>();

  /** Takes a record that any shard has applied. */
  applied(record: Uint8Array): void {
    for (const command of commandsOf(record)) {
      if (command.type !== "finish" || !command.commit) continue;
      const { transaction, decidedAtMs } = command;
      const name = `${transaction.node}.${transaction.incarnation}.${transaction.number}`;
      const firstMs = this.#timesMs.get(name) ?? decidedAtMs;
      this.#timesMs.set(name, firstMs);
      check(firstMs === decidedAtMs, "transaction-torn", () => `${name} commits at ${firstMs} and at ${decidedAtMs}`);
    }
  }
}
