/** Reading ahead foresees every lookup. The twins of `transactions/twin-shard.ts` check that for steps and waiting commands. */
import { lsn } from "@quipu/core";
import fc from "fast-check";
import { expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import { tameCommand, tameRetries } from "./support/arbitraries.ts";
import { applyFromFiles } from "./support/files-ahead.ts";
import { buildRecord, runs, schedule } from "./support/harness.ts";
import { budgetCommand, holdOperation, hugeHoldOperation } from "./support/hold-operations.ts";
import { stamped } from "./support/views.ts";

test.each([
  ["any commands", fc.oneof(tameCommand, tameRetries)],
  ["holds and grants", fc.oneof(holdOperation, budgetCommand)],
  ["holds with a long content", hugeHoldOperation],
])("%s need no entry on disk that was not read ahead, and give the same state", (_, command) => {
  fc.assert(
    fc.property(schedule(command), (steps) => {
      const [inMemory, onDisk] = [new CounterMachine(), new CounterMachine()];
      for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
        const { record } = buildRecord(commands, { number: at + 1, stampMs });
        inMemory.apply(lsn(at + 1), record);
        applyFromFiles(onDisk, lsn(at + 1), record);
      }
      expect(onDisk.stateHash()).toBe(inMemory.stateHash());
    }),
    runs(200),
  );
});
