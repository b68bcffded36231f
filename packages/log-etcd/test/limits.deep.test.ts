/**
 * Size limits, and a database that fills up: appends fail with LOG_FULL before etcd raises its own alarm, and after it
 * has.
 */
import { lsn } from "@quipu/core";
import { describe, expect, test } from "vitest";
import { etcdMissing, startEtcd } from "@quipu/processes";
import { type Pressure } from "../src/options.ts";
import { ask, encode, makeNode, pause, raiseAlarm } from "./harness.ts";

const mebibyte = 1024 * 1024;

/** Compacts and defragments the database, and returns the size of its file in bytes. */
async function shrink(endpoint: string): Promise<number> {
  const { header } = await ask(endpoint, "/v3/maintenance/status", {});
  const { revision } = header as { readonly revision: string };
  await ask(endpoint, "/v3/kv/compaction", { revision, physical: true });
  await ask(endpoint, "/v3/maintenance/defragment", {});
  return Number((await ask(endpoint, "/v3/maintenance/status", {}))["dbSize"]);
}

describe.skipIf(etcdMissing() !== undefined)("limits of etcd", () => {
  test("the largest batch passes; the database's alarm is LOG_FULL, definite, and a trim works once it's cleared", async () => {
    const members = await startEtcd({ arguments: [`--quota-backend-bytes=${16 * mebibyte}`] });
    try {
      const { service, engine } = makeNode({ endpoints: members.endpoints, checkIntervalMs: 60_000 });
      const log = await engine.open(await engine.prepare());
      const largest = (): Uint8Array => new Uint8Array(service.valueBytesMax - 100);
      for (let i = 0; i < 16; i++) await service.blobs.put(`filler-${i}`, new Uint8Array(256 * 1024));
      await log.append([largest()]);
      await expect(log.append([new Uint8Array(service.valueBytesMax)])).rejects.toMatchObject({
        code: "VALUE_TOO_LARGE",
      });
      // A small append last, so that the next one doesn't measure the database first.
      await log.append([new Uint8Array(1)]);
      const [endpoint = ""] = members.endpoints;
      await raiseAlarm(endpoint);
      await expect(log.append([new Uint8Array(1)])).rejects.toMatchObject({
        code: "LOG_FULL",
        outcome: "definite",
        message: expect.stringMatching(/^etcd http.*space exceeded/),
      });
      // Reads and deletions still work. A trim doesn't, because it first writes the trim point.
      const { tail } = await log.tail();
      await expect(log.trim(lsn(tail - 1))).rejects.toMatchObject({ code: "LOG_FULL" });
      for (const name of await service.blobs.list("")) await service.blobs.remove(name);
      await ask(endpoint, "/v3/kv/deleterange", { key: encode("other") });
      expect(await shrink(endpoint)).toBeGreaterThan(mebibyte);
      const { alarms } = await ask(endpoint, "/v3/maintenance/alarm", { action: "GET" });
      for (const alarm of alarms as readonly object[])
        await ask(endpoint, "/v3/maintenance/alarm", { ...alarm, action: "DEACTIVATE" });
      await log.trim(lsn(tail - 1));
      expect(await shrink(endpoint)).toBeLessThan(mebibyte);
      expect(await log.append([largest()])).toEqual({ first: tail, last: tail });
      await log.close();
      await service.close();
    } finally {
      await members.stop();
    }
  });

  test("at half of the quota it warns, at 80 % appends are refused; after trim and compaction they go on", async () => {
    const members = await startEtcd();
    try {
      const seen: Pressure[] = [];
      const options = {
        endpoints: members.endpoints,
        limits: () => ({ quotaBytes: 12 * mebibyte, compactAfterMs: 0 }),
      };
      const { service, engine } = makeNode({ ...options, checkIntervalMs: 50, onPressure: (now) => seen.push(now) });
      const log = await engine.open(await engine.prepare());
      // Appends are slow this close to the limit, so blobs take most of the room.
      for (let i = 0; i < 28; i++) await service.blobs.put(`first-${i}`, new Uint8Array(256 * 1024));
      const fill = async (): Promise<void> => {
        for (let i = 0; i < 100; i++) {
          await log.append([new Uint8Array(256 * 1024)]);
          await pause(10);
        }
      };
      await expect(fill()).rejects.toMatchObject({
        code: "LOG_FULL",
        message: expect.stringContaining("of a quota of"),
      });
      expect(seen.map(({ level }) => level)).toEqual(["warn", "full"]);
      expect(service.pressure).toMatchObject({ level: "full", quotaBytes: 12 * mebibyte });
      expect(service.room?.bytesMax).toBe(Math.floor(0.8 * 12 * mebibyte));
      expect(service.room?.usedBytes).toBeGreaterThanOrEqual(Math.floor(0.8 * 12 * mebibyte));
      // What it takes to publish a checkpoint still works, even beyond the quota that the service assumes.
      for (let i = 0; i < 16; i++) await service.blobs.put(`chunk-${i}`, new Uint8Array(256 * 1024));
      await service.createLog("metadata-1");
      const metadata = await service.openLog("metadata-1");
      expect(await metadata.append(await metadata.head(), new Uint8Array(1), lsn(2))).toMatchObject({ nextBatch: 2 });
      expect(await service.registers.compareAndSet("root", 0, new Uint8Array(1))).toBe(true);
      await service.removeLog("metadata-1");
      await expect(log.append([new Uint8Array(1)])).rejects.toMatchObject({ code: "LOG_FULL" });
      for (const name of await service.blobs.list("")) await service.blobs.remove(name);
      const { tail } = await log.tail();
      await log.trim(lsn(tail - 1));
      const [endpoint = ""] = members.endpoints;
      await shrink(endpoint);
      while (service.pressure.level !== "ok") await pause(20);
      expect(service.room?.usedBytes).toBeLessThan(6 * mebibyte);
      expect(await log.append([new Uint8Array(1)])).toEqual({ first: tail, last: tail });
      await log.close();
      await service.close();
    } finally {
      await members.stop();
    }
  });
});
