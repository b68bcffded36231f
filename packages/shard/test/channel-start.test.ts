/** Where a new subscription begins. */
import { lsn } from "@quipu/core";
import { ShardMap } from "@quipu/routing";
import { CounterMachine, RecordBuilder } from "@quipu/state";
import { expect, test } from "vitest";
import { KeyEvents } from "../src/events/key-events.ts";
import type { Caller, RequestHandler } from "../src/requests/caller.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";

test("a subscription begins after all that is committed, also on a replica that is behind", async () => {
  const machine = new CounterMachine();
  const shards = { map: ShardMap.even(1), machineOf: () => machine };
  const events = new KeyEvents({ shards: () => shards, clock: new ManualClock() });
  // A linearizable read is answered when the replica has applied the committed record.
  const submit = (caller: Caller, tag: number): void => {
    machine.apply(lsn(1), new RecordBuilder().finish({ node: 1, incarnation: 1, number: 1 }, 5_000));
    caller.deliver(tag, { type: "nil" });
  };
  const behind: Partial<RequestHandler> = { readableNow: () => undefined, submit };
  expect((await events.catchUp(behind as RequestHandler)).positions).toEqual([1]);
});
