/** Replication of a virtual log whose chain changes concurrently. */
import { lsn, QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import { ChainReplication, encodeSegmentStart } from "../src/virtual-log/chain-replication.ts";
import type { OpenSegment } from "../src/virtual-log/open-segment.ts";

test("a segment that is dropped while it is told of a snapshot needs no information; one that is closed with the log does", async () => {
  let segments: readonly OpenSegment[] = [];
  let isDropped = true;
  const installed = (): Promise<void> => {
    if (isDropped) segments = [];
    return Promise.reject(new QuipuError("SHUTTING_DOWN", "the log is closed"));
  };
  const segment = { is: () => true, replication: { installed } } as unknown as OpenSegment;
  const replication = new ChainReplication({
    members: undefined,
    segments: () => segments,
    nextRead: () => lsn(1),
    refresh: () => Promise.resolve(),
  });
  const start = encodeSegmentStart({ engine: "raft", parameters: "1", engineData: Uint8Array.of(1) });
  segments = [segment];
  await replication.installed(start);
  segments = [segment];
  isDropped = false;
  await expect(replication.installed(start)).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
});
