/** What the service knows about its data as a whole: the size, and whether it is a copy. */
import { lsn } from "@quipu/core";
import { type LocalService, startZooKeeper, zooKeeperMissing } from "@quipu/processes";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { closeServices, newPrefix, openService } from "./harness.ts";

describe.skipIf(zooKeeperMissing() !== undefined)("zookeeper, the data as a whole", () => {
  let ensemble: LocalService;
  beforeAll(async () => {
    ensemble = await startZooKeeper({ members: 1 });
  }, 120_000);
  afterEach(closeServices);
  afterAll(() => ensemble.stop());

  test("room counts the blobs and batches of all clients, and falls when they are removed", async () => {
    const place = { endpoints: ensemble.endpoints, prefix: newPrefix() };
    const writer = openService(place);
    const reader = openService({ ...place, bytesMax: 5_000_000, measureIntervalMs: 0 });
    await writer.createLog("a");
    const log = await writer.openLog("a");
    for (let i = 1; i <= 50; i++) await log.append(await log.head(), new Uint8Array(9_600), lsn(i + 1));
    await writer.blobs.put("chunk/1", new Uint8Array(99_600));
    await reader.measureRoom?.();
    expect(reader.room).toEqual({ usedBytes: 600_000, bytesMax: 5_000_000 });
    await log.trim(41, lsn(40));
    await writer.blobs.remove("chunk/1");
    while ((reader.room?.usedBytes ?? 0) > 100_000) await reader.listLogs();
    expect(reader.room?.usedBytes).toBe(100_000);
  });

  test.each(["batches", "blobs"])(
    "a client that writes many %s measures again before the interval is over",
    async (kind) => {
      const place = { endpoints: ensemble.endpoints, prefix: newPrefix(), timeoutMs: 20_000 };
      const service = openService({ ...place, bytesMax: 5_000_000, measureIntervalMs: Infinity });
      const usedBytes = (): number | undefined => service.room?.usedBytes;
      await service.createLog("a");
      const log = await service.openLog("a");
      await expect.poll(usedBytes, { timeout: 20_000 }).toBe(0);
      if (kind === "blobs") await service.blobs.put("chunk/1", new Uint8Array(99_600));
      else await log.append(await log.head(), new Uint8Array(99_600), lsn(2));
      await expect.poll(usedBytes, { timeout: 20_000 }).toBe(100_000);
    },
  );

  test("logs that reach the limit refuse appends until they are trimmed, but the metadata and blobs still work", async () => {
    const service = openService({ endpoints: ensemble.endpoints, prefix: newPrefix(), bytesMax: 50_000 });
    const append = async (name: string): Promise<unknown> => {
      await service.createLog(name);
      const log = await service.openLog(name);
      const head = await log.head();
      await service.measureRoom?.();
      return await log.append(head, new Uint8Array(30_000), lsn(head.tail + 1));
    };
    await service.blobs.put("chunk/1", new Uint8Array(60_000));
    await append("a");
    await append("a");
    await expect(append("a")).rejects.toMatchObject({ code: "LOG_FULL" });
    await append("metadata-a");
    await service.blobs.put("chunk/2", new Uint8Array(60_000));
    await (await service.openLog("a")).trim(3, lsn(2));
    expect(await append("a")).toMatchObject({ tail: 4 });
  });

  test("a server with a heap of 96 MB survives 200 large writes that replace each other", async () => {
    const { blobs } = openService({ endpoints: ensemble.endpoints, prefix: newPrefix(), timeoutMs: 20_000 });
    for (let at = 0; at < 200; at++) await blobs.put("chunk/1", new Uint8Array(500_000).fill(at));
    expect((await blobs.get("chunk/1"))?.[0]).toBe(199);
  }, 120_000);

  test("the fingerprint survives a restart, and differs for the same nodes created again", async () => {
    const place = { endpoints: ensemble.endpoints, prefix: newPrefix(), timeoutMs: 20_000 };
    const fingerprint = await openService(place).fingerprint();
    expect(await openService({ ...place, prefix: newPrefix() }).fingerprint()).not.toBe(fingerprint);
    await ensemble.kill(0);
    await ensemble.restart(0);
    expect(await openService(place).fingerprint()).toBe(fingerprint);
  });
});
