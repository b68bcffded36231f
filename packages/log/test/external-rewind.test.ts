/** A datastore loses an acknowledged batch while a node is about to append or trim. */
import { lsn } from "@quipu/core";
import { expect, onTestFinished, test } from "vitest";
import type { BatchExchange, Loglet } from "../src/loglet.ts";
import { TestService } from "./external-harness.ts";

test("an append that takes the place of a batch that this node has seen is not acknowledged", async () => {
  const service = new TestService({ hasStandby: true });
  const parameters = await service.engine().prepare();
  const open = async (): Promise<readonly [Loglet, BatchExchange]> => {
    const log = (await service.engine().open(parameters)) as Loglet;
    onTestFinished(() => log.close());
    return [log, log.batches as BatchExchange];
  };
  const [[writer, ofWriter], [late, ofLate]] = [await open(), await open()];
  const standby = service.cluster.copy();
  ofWriter.onWritten = (batch, token): void => ofLate.receive(batch, token);
  // All this happens after the late node has read the head, and before it sends its batch.
  ofLate.beforeTurn = async (): Promise<void> => {
    await writer.append([Uint8Array.of(1)]);
    service.cluster.replaceBy(standby);
  };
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
