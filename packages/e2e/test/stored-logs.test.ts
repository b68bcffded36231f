/** This version replays the stored logs to the states that they name (docs/testing.md#stored-logs). */
import { recordsOf } from "@quipu/backup";
import {
  type Command,
  featureLevelMin,
  featureLevelOf,
  operationCodec,
  operationsOf,
  readableCommandsOf,
} from "@quipu/state";
import { expect, test } from "vitest";
import { readStoredRuns, replayRun, writeStoredRuns } from "./fuzz/stored-logs.ts";

const runs = readStoredRuns();

/**
 * The opcodes that the generated test does not get into a log: the delivery of warnings, the end of a user's sessions, the
 * renewal of a zone, which needs other zone data, and reads that only a node without a replica logs.
 */
const neverLogged = [35, 36, 39, 69, 70, 71, 72, 73, 74, 75, 76, 86, 92, 95, 120];

function commandsIn(stored: typeof runs): readonly Command[] {
  const records = stored.flatMap(({ logs }) => logs.flatMap(([, chunk]) => [...recordsOf(chunk)]));
  return records.flatMap(([, record]) => readableCommandsOf(record));
}

test.each(runs)("the commands of $name mean what they meant", (run) => {
  replayRun(run, ({ machine, position }) => expect(machine.check.checkedUpTo).toBe(position));
});

test("logs whose meaning has changed are not replaced", async () => {
  const changed = runs.map((run) => ({ ...run, limits: { ...run.limits, keysMax: 0 } }));
  await expect(writeStoredRuns(changed)).rejects.toThrow("is not replayed as it was");
});

test("the stored logs have the operations, transactions over shards, splits and merges", () => {
  const commands = commandsIn(runs);
  const stored = new Set(commands.flatMap(operationsOf).map((operation) => operationCodec.variantOf(operation)));
  const missing = Array.from({ length: 256 }, (_, opcode) => opcode).filter((opcode) => {
    const variant = operationCodec.variantWithTag(opcode);
    return variant !== undefined && !stored.has(variant);
  });
  expect(missing.filter((opcode) => !neverLogged.includes(opcode))).toEqual([]);
  const compound = [
    "once",
    "session",
    "transaction",
    "split",
    "merge",
    "prepare",
    "amend",
    "decide",
    "finish",
    "resolve",
  ];
  expect([...new Set(commands.map(({ type }) => type))]).toEqual(expect.arrayContaining(compound));
});

test("an operation that version 1.0.0 lacks names its feature level", () => {
  const old = new Set(
    commandsIn(readStoredRuns("1.0.0"))
      .flatMap(operationsOf)
      .map(({ type }) => type),
  );
  const added = commandsIn(runs)
    .flatMap(operationsOf)
    .filter(({ type }) => !old.has(type));
  expect(added).not.toEqual([]);
  expect(new Set(added.filter((each) => featureLevelOf(each) <= featureLevelMin).map(({ type }) => type))).toEqual(
    new Set(),
  );
});
