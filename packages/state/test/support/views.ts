/**
 * Helpers for property tests: schedules in absolute time, the view of a client, and comparisons with readable failures.
 */
import { keySlot, type SlotSet } from "@quipu/routing";
import { agrees, type Expected, type Model, replyText } from "@quipu/state/testing";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { expect } from "vitest";
import type { CounterMachine } from "../../src/machine/machine.ts";
import { eachKey, type ReadOperation } from "../../src/operations/operations.ts";
import { type Command, operationsOf } from "../../src/record/command.ts";
import { epochMs } from "./arbitraries.ts";
import { everyRead, readsOfKeys, type Step } from "./harness.ts";

/** Gives each step of a schedule its absolute timestamp. */
export function stamped(steps: readonly Step[]): { readonly stampMs: number; readonly commands: readonly Command[] }[] {
  let stampMs = epochMs;
  return steps.map(({ afterMs, commands }) => ({ stampMs: (stampMs += afterMs), commands }));
}

export const showAll = (outcomes: readonly Expected[]): string[] => outcomes.map(replyText);

/** Everything that a client can see. */
export const view = (machine: CounterMachine): string[] => everyRead.map((read) => replyText(machine.read(read)));

export const showReads = (machine: CounterMachine): string[] =>
  readsOfKeys.map((read) => replyText(machine.read(read)));

/** Removes the positions from a view, because they depend on how operations were batched. */
export const withoutPositions = (lines: readonly string[]): string[] =>
  lines.map((line) => line.replace(/b:\d+-\d+/g, "POSITION"));

export function compare(what: unknown, expected: Expected, actual: OutcomeValue): void {
  if (!agrees(expected, actual))
    expect.fail(
      `${shown(what)}: model ${replyText(expected)}, machine ${replyText(actual)}\n${shown([expected, actual])}`,
    );
}

export function compareReads(model: Model, machine: CounterMachine, reads: readonly ReadOperation[] = everyRead): void {
  for (const read of reads) compare(read, model.read(read), machine.read(read));
}

export const shown = (value: unknown): string =>
  JSON.stringify(value, (_, item: unknown) =>
    typeof item === "bigint" ? `${item}n` : item instanceof Uint8Array ? String.fromCharCode(...item) : item,
  );

/** True if all keys are in these slots. Commands without keys are on no half: a router combines their replies. */
export function isOn(command: Command, slots: SlotSet): boolean {
  let count = 0;
  let areAll = true;
  const take = (_: number, key: Uint8Array): void => {
    count++;
    areAll &&= slots.has(keySlot(key));
  };
  for (const operation of operationsOf(command)) areAll = eachKey(operation, take) && areAll;
  if (command.type === "transaction") for (const { database, key } of command.watches) take(database, key);
  if (command.type === "transaction") for (const { database, key } of command.conditions) take(database, key);
  if (command.type === "once") return areAll && count > 0 && isOn(command.command, slots);
  return areAll && count > 0;
}
