/** Controllers read the documents of a cluster several times a second. */
import { SlotSet } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { announceSplit, PlacedCluster } from "@quipu/simulator/testing";
import type { CounterMachine } from "@quipu/state";
import { expect, test } from "vitest";
import { z } from "zod";
import { SystemEntry } from "../src/metadata/system-entry.ts";

test("a document is decoded again only when it has changed, even in place", () => {
  const entry = new SystemEntry("numbers", z.array(z.number()));
  const value = new TextEncoder().encode("[1]");
  const machine = { read: () => ({ type: "bytes", value }) } as unknown as CounterMachine;
  expect(entry.knownTo(machine)).toEqual([1]);
  expect(entry.knownTo(machine)).toBe(entry.knownTo(machine));
  new TextEncoder().encodeInto("[2]", value);
  expect(entry.knownTo(machine)).toEqual([2]);
});

test.each(["delete keys", "split it"])(
  "a full first shard stores a document after the advice to %s",
  async (advice) => {
    const cluster = new PlacedCluster(1, { shards: 1, settings: { machine: { keysMax: 8 } } });
    await cluster.startAll();
    for (let key = 0; key < 8; key++) await cluster.count(1, `k${key}`);
    const { up } = cluster.host(1);
    const entry = new SystemEntry("numbers", z.array(z.number()));
    const store = () => cluster.result(entry.change(up.shards.handler(0), () => [1], []).catch(String));
    expect(await store()).toContain(advice);
    if (advice === "split it") await cluster.result(announceSplit(up, 0, SlotSet.of([[8_192, 16_383]])));
    else {
      const command = { type: "delete", database: 0, keys: [new TextEncoder().encode("k0")] } as const;
      up.handler.submit(new RecordingCaller(), 0, { type: "write", command });
    }
    await cluster.run(3_000);
    expect(await store()).toEqual([1]);
  },
);
