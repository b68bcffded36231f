/** The TTL of a key decreases without writes, because a client that renews a lease when it runs low must see that. */
import type { ReadOperation } from "@quipu/state";
import { expect, test } from "vitest";
import { text } from "../src/testing/busy-machine.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { get, world } from "./replica-world.ts";

const left = (unit: "ms" | "s", absolute = false): ReadOperation => ({
  type: "timeToLive",
  database: 0,
  key: text("lease"),
  unit,
  absolute,
});

test("PTTL decreases without a record, and never reports a missing key that GET still returns", async () => {
  const { replica, clock, log } = await world();
  const { machine } = replica;
  const fields = { database: 0, key: text("lease"), value: text("7"), condition: "always" } as const;
  const expiry = { type: "in", ms: 100_000 } as const;
  replica.submit(new RecordingCaller(), 1, {
    type: "write",
    command: { type: "set", ...fields, returnPrevious: false, expiry },
  });
  await clock.settle();
  const records = log.records.length;
  const expiresAt = machine.read(left("ms", true));
  clock.advance(3_000);
  await clock.settle();
  expect(machine.read(left("ms"))).toEqual({ type: "integer", value: 97_000 });
  expect(machine.read(left("s"))).toEqual({ type: "integer", value: 97 });
  expect(machine.read(left("ms", true))).toEqual(expiresAt);
  expect(log.records).toHaveLength(records);
  clock.nowMs += 97_001; // No timer has run, so the record that removes the key is still to come.
  expect(machine.read(left("ms"))).toEqual({ type: "integer", value: 0 });
  expect(machine.read(get("lease"))).toEqual({ type: "integer", value: 7 });
  clock.advance(1);
  await clock.settle();
  expect(machine.read(left("ms"))).toEqual({ type: "integer", value: -2 });
  expect(machine.read(get("lease"))).toEqual({ type: "nil" });
});
