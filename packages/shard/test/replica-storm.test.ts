/** Many keys expire at the same time: records remove them in steps, without any client writes. */
import { type Command, CounterMachine } from "@quipu/state";
import { expect, test } from "vitest";
import { Replica } from "../src/mod.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ScriptedLog } from "./scripted-log.ts";

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

test.each([false, true])(
  "each tick removes a limited number, and the next one follows at once (shared: %s)",
  async (isShared) => {
    const clock = new ManualClock();
    const machine = new CounterMachine({ expiriesPerRecordMax: 2 });
    const onFatal = (error: unknown): never => {
      throw error;
    };
    const replica = new Replica({
      log: new ScriptedLog(),
      machine,
      clock,
      identity: { node: 1, incarnation: 1 },
      onFatal,
      isShared,
    });
    const started = replica.start();
    await clock.settle();
    await started;
    const expiry = { type: "at", ms: clock.wallMs() + 1_000 } as const;
    for (const name of ["a", "b", "c", "d", "e"]) {
      const value = text("5");
      const set = { type: "set", database: 0, key: text(name), value, condition: "always" } as const;
      const command: Command = { ...set, returnPrevious: false, expiry };
      replica.submit(new RecordingCaller(), 1, { type: "write", command });
    }
    await clock.settle();
    expect(machine.statistics.keysWithExpiry).toBe(5);
    const left: number[] = [];
    for (let stepMs = isShared ? 1_040 : 1_000; left.length < 3; stepMs = 1) {
      clock.advance(stepMs);
      await clock.settle();
      left.push(machine.statistics.keys);
    }
    expect(left).toEqual([3, 1, 0]);
  },
);
