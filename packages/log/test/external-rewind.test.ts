/** A datastore loses an acknowledged batch while a node is about to append or trim. */
import { lsn } from "@quipu/core";
import { expect, onTestFinished, test } from "vitest";
import type { Loglet } from "../src/loglet.ts";
import { TestService } from "./external-harness.ts";

test("an append that takes the place of a batch that this node has seen is not acknowledged", async () => {
  const service = new TestService({ hasStandby: true });
  const parameters = await service.engine().prepare();
  const open = async (beforeTurn?: () => Promise<void>): Promise<Loglet> => {
    const log = await service.engine().open(parameters, beforeTurn);
    onTestFinished(() => log.close());
    return log;
  };
  const writer = await open();
  // All this happens after the late node has read the head, and before it sends its batch.
  const late = await open(async () => {
    await writer.append([Uint8Array.of(1)]);
    service.cluster.replaceBy(standby);
  });
  const standby = service.cluster.copy();
  writer.batches?.written.add(({ batch, token }) => late.batches?.receive(batch, token));
  await expect(late.append([Uint8Array.of(2)])).rejects.toMatchObject({ code: "LOG_CORRUPT", outcome: "unknown" });
});

test("a trim leaves the batches of a restored copy alone", async () => {
  const service = new TestService({ hasStandby: true });
  const log = (await service.engine().open(await service.engine().prepare())) as Loglet;
  onTestFinished(() => log.close());
  await log.append([Uint8Array.of(1)]);
  const snapshot = service.cluster.copy();
  await log.append([Uint8Array.of(2)]);
  service.cluster.replaceBy(snapshot);
  await expect(log.trim(lsn(2))).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  expect([...service.cluster.logs.values()].map((stored) => stored.head().firstBatch)).toEqual([1]);
});
