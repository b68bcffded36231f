/**
 * Replaces the coordinators of transactions in tests of the router: reads the keys from their shards, runs the command
 * on an empty machine with these keys, and writes them back. Correct only for callers without common keys, because it
 * is not atomic.
 */
import { ByteReader, ByteWriter, lsn, type QuipuError } from "@quipu/core";
import {
  type Command,
  CounterMachine,
  isStep,
  type Operation,
  type OutcomeValue,
  readCommand,
  RecordBuilder,
  writeCommand,
} from "@quipu/state";
import { keySlot } from "@quipu/routing";
import type { Caller } from "../src/mod.ts";
import type { TransactionRunner } from "../src/transactions/coordinator.ts";
import type { MemoryShards } from "./memory-shards.ts";

interface Key {
  readonly database: number;
  readonly key: Uint8Array;
}

export class ScratchRunner implements TransactionRunner {
  readonly #shards: MemoryShards;
  runs = 0;

  constructor(shards: MemoryShards) {
    this.#shards = shards;
  }

  run(command: Command, settle: (result: OutcomeValue | QuipuError) => void): void {
    this.runs += 1;
    const copy = copyOf(command);
    const keys = keysOf(copy);
    this.#shards.clock.endOfTurn(() => {
      this.#askAll(
        keys.map(({ database, key }) => ({ type: "get", database, key })),
        (values) => {
          const scratch = new Scratch();
          keys.forEach((key, index) => scratch.set(key, values[index] as OutcomeValue));
          const outcome = scratch.run(copy);
          this.#askAll(
            keys.map((key) => scratch.restore(key)),
            () => settle(outcome),
            settle,
          );
        },
        settle,
      );
    });
  }

  #askAll(
    operations: readonly Operation[],
    done: (outcomes: readonly OutcomeValue[]) => void,
    fail: (error: QuipuError) => void,
  ): void {
    const outcomes: OutcomeValue[] = [];
    let missing = operations.length;
    operations.forEach((operation, index) => {
      const key = keysOf(operation)[0]?.key;
      const deliver = (_tag: number, outcome: OutcomeValue): void => {
        outcomes[index] = outcome;
        missing -= 1;
        if (missing === 0) done(outcomes);
      };
      const caller: Caller = {
        deliver,
        deliverInteger: (tag, value) => deliver(tag, { type: "integer", value }),
        fail: (_tag, error) => fail(error),
        localReply: () => undefined,
        flush: () => undefined,
      };
      this.#shards
        .handler(this.#shards.map.shardOf(keySlot(key as Uint8Array)))
        .submit(caller, 0, { type: "write", command: operation });
    });
  }
}

class Scratch {
  readonly #machine = new CounterMachine();
  #number = 0;

  set({ database, key }: Key, outcome: OutcomeValue): void {
    if (outcome.type === "nil") return;
    const value = outcome.type === "bytes" ? outcome.value : text(`${outcome.type === "integer" ? outcome.value : 0}`);
    this.run(setting(database, key, value));
  }

  run(command: Command): OutcomeValue {
    const builder = new RecordBuilder();
    builder.command(command);
    this.#number += 1;
    this.#machine.beginRecord(lsn(this.#number), builder.finish({ node: 1, incarnation: 1, number: this.#number }, 1));
    const wasRun = this.#machine.applyNext() === 0;
    this.#machine.endRecord();
    return wasRun ? { type: "integer", value: this.#machine.run.first } : this.#machine.outcome;
  }

  restore({ database, key }: Key): Operation {
    const value = this.#machine.read({ type: "get", database, key });
    if (value.type === "nil") return { type: "delete", database, keys: [key] };
    return setting(
      database,
      key,
      value.type === "bytes" ? value.value : text(`${value.type === "integer" ? value.value : 0}`),
    );
  }
}

function setting(database: number, key: Uint8Array, value: Uint8Array): Operation {
  const expiry = { type: "clear" } as const;
  return { type: "set", database, key, value, condition: "always", returnPrevious: false, expiry };
}

function text(value: string): Uint8Array {
  return new TextEncoder().encode(value);
}

function copyOf(command: Command): Command {
  const writer = new ByteWriter();
  writeCommand(writer, command);
  const reader = new ByteReader();
  reader.reset(writer.copy());
  return readCommand(reader);
}

function keysOf(command: Command): readonly Key[] {
  if (command.type === "once") return keysOf(command.command);
  if (command.type === "transaction" || command.type === "session") return distinct(command.operations.flatMap(keysOf));
  if (command.type === "setMany")
    return distinct(command.pairs.map(({ key }) => ({ database: command.database, key })));
  if (isStep(command)) return [];
  if (command.type === "rename") {
    return distinct([command.key, command.target].map((key) => ({ database: command.database, key })));
  }
  if ("key" in command) return [{ database: command.database, key: command.key }];
  if ("keys" in command) return distinct(command.keys.map((key) => ({ database: command.database, key })));
  return [];
}

function distinct(keys: readonly Key[]): readonly Key[] {
  const seen = new Map(keys.map((each) => [`${each.database} ${each.key.join()}`, each]));
  return [...seen.values()];
}
