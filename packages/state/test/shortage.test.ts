/** A record that reports a shortage makes every replica refuse what would take more, for a while. */
import { lsn } from "@quipu/core";
import { expect, test } from "vitest";
import {
  type Command,
  commandWasRun,
  CounterMachine,
  RecordBuilder,
  shortageBits,
  shortageMs,
  systemDatabase,
} from "../src/mod.ts";

const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);
const add = (key: string) => ({ type: "add", database: 0, key: bytesOf(key), delta: 1 }) as const;
const once = (id: string): Command => ({
  type: "once",
  id: bytesOf(id),
  retentionMs: 60_000,
  bornAtMs: null,
  command: add("old"),
});

/** Applies a record of `node`, and returns the error code or "done". */
function send(machine: CounterMachine, command: Command, { node = 1, shortages = 0, atMs = 1_000 } = {}): string {
  const builder = new RecordBuilder();
  builder.command(command);
  const origin = { node, incarnation: 1, number: machine.lastNumber(node, 1) + 1, shortages };
  machine.beginRecord(lsn(machine.appliedLsn + 1), builder.finish(origin, atMs));
  const isRun = machine.applyNext() === commandWasRun;
  const { run, outcome } = machine;
  machine.endRecord();
  if (isRun) return run.admitted === 1 ? "done" : run.rejection;
  return outcome.type === "error" ? outcome.code : "done";
}

function shortOf(resource: keyof typeof shortageBits): CounterMachine {
  const [machine, loaded] = [new CounterMachine(), new CounterMachine()];
  send(machine, once("first"));
  send(machine, add("old"), { node: 2, shortages: shortageBits[resource] });
  for (const { key, value } of machine.snapshot()) loaded.loadEntry(key, value);
  loaded.finishLoad("snapshot");
  return loaded;
}

test.each([
  ["memory", "done"],
  ["disk", "OVERLOADED"],
] as const)("without %s, new keys of all nodes are refused, and counting goes on", (resource, ofNewRequest) => {
  const machine = shortOf(resource);
  const value = bytesOf("text");
  const setting: Command = {
    type: "set",
    database: systemDatabase,
    key: value,
    value,
    condition: "always",
    returnPrevious: false,
    expiry: { type: "clear" },
  };
  const outcomes = [add("new"), add("old"), once("first"), once("second"), setting].map((each) => send(machine, each));
  expect(outcomes).toEqual(["OVERLOADED", "done", "done", ofNewRequest, "done"]);
});

test("a shortage ends when it is no longer reported, and with a restore", () => {
  const [machine, restored] = [shortOf("memory"), shortOf("memory")];
  expect(send(machine, add("new"), { atMs: 999 + shortageMs })).toBe("OVERLOADED");
  expect(send(machine, add("new"), { atMs: 1_000 + shortageMs })).toBe("done");
  restored.postponeEnds(0);
  expect(send(restored, add("new"))).toBe("done");
});
