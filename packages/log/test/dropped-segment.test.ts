/** A node that shares a log on a service is not told when another node switches it and deletes the old segment. */
import { emptyConfiguration } from "@quipu/consensus";
import { lsn, type QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import { openVirtualLog, type VirtualLog } from "../src/mod.ts";
import { TestService } from "./external-harness.ts";

const records = [Uint8Array.of(1)];

function open(service: TestService): Promise<VirtualLog> {
  return openVirtualLog({
    metadata: service.cluster.connect().registers,
    key: "chain",
    engines: { model: service.engine() },
    initialEngine: "model",
    members: { configuration: () => emptyConfiguration, agreed: (upTo) => upTo, storedElsewhere: () => lsn(0) },
  });
}

/** Returns a log whose only known segment is gone. */
async function leftBehind(): Promise<VirtualLog> {
  const service = new TestService({ faults: { hintsMissed: 1_000 } });
  const [late, other] = [await open(service), await open(service)];
  const { last } = await other.append(records);
  await other.reconfigure("model");
  await other.trim(last);
  expect(service.cluster.logs.size).toBe(1);
  return late;
}

test("it finds the tail in the new segment", async () => {
  expect(await (await leftBehind()).tail()).toEqual({ tail: 2, sealed: false });
});

test("its append can be repeated", async () => {
  const log = await leftBehind();
  const appended = await log.append(records).catch(({ code }: QuipuError) => {
    expect(["OVERLOADED", "LOG_APPEND_UNKNOWN"]).toContain(code);
    return log.append(records);
  });
  expect(appended.first).toBe(2);
});

test("a missing segment that the chain still names is damage", async () => {
  const service = new TestService();
  const log = await open(service);
  service.cluster.logs.clear();
  await expect(log.tail()).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  await expect(log.append(records)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
});
