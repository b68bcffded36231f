/** A single replica on a log whose appends the test controls. */
import { CounterMachine } from "@quipu/state";
import { Replica, type ReplicaLimits } from "../src/mod.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import type { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ScriptedLog } from "./scripted-log.ts";

export const text = (value: string): Uint8Array => new TextEncoder().encode(value);
export const get = (key: string): { type: "get"; database: 0; key: Uint8Array } => ({
  type: "get",
  database: 0,
  key: text(key),
});

export interface World {
  readonly log: ScriptedLog;
  readonly clock: ManualClock;
  readonly machine: CounterMachine;
  readonly replica: Replica;
  readonly fatal: unknown[];
  add(caller: RecordingCaller, tag: number, key: string, delta?: number): void;
}

export async function world(
  limits: Partial<ReplicaLimits> = {},
  log: ScriptedLog = new ScriptedLog(),
  incarnation = 1,
): Promise<World> {
  const clock = new ManualClock();
  const machine = new CounterMachine();
  const fatal: unknown[] = [];
  const replica = new Replica({
    log,
    machine,
    clock,
    identity: { node: 1, incarnation },
    limits,
    onFatal: (error) => fatal.push(error),
  });
  const started = replica.start();
  await clock.settle();
  await started;
  return {
    log,
    clock,
    machine,
    replica,
    fatal,
    add(caller, tag, key, delta = 1) {
      const bytes = text(key);
      replica.submit(caller, tag, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta });
    },
  };
}
