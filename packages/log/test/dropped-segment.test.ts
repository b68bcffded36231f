/** Another node switches the log and deletes the old segment, while this node has not heard of it and still uses it. */
import { emptyConfiguration } from "@quipu/consensus";
import { lsn, QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import {
  encodeGroupParameters,
  memoryMetadataStore,
  type MetadataStore,
  openVirtualLog,
  type VirtualLog,
} from "../src/mod.ts";
import { TestService } from "./external-harness.ts";
import { TestCluster } from "./group-harness.ts";

const records = [Uint8Array.of(1)];
const members = { configuration: () => emptyConfiguration, agreed: lsn, storedElsewhere: () => lsn(0) };

function open(
  service: TestService,
  metadata: MetadataStore = service.cluster.connect().registers,
): Promise<VirtualLog> {
  return openVirtualLog({
    metadata,
    key: "chain",
    engines: { model: service.engine() },
    initialEngine: "model",
    members,
  });
}

/** Returns a log whose only known segment is gone. Its watch is late, as on a node that was paused. */
async function leftBehind(): Promise<VirtualLog> {
  const service = new TestService({ faults: { hintsMissed: 1_000 } });
  const watched = { ...service.cluster.connect().registers, watch: () => ({ close: () => undefined }) };
  const [late, other] = [await open(service, watched), await open(service)];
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

test("it may also go between the read of the chain and its opening, which is a temporary error", async () => {
  const service = new TestService();
  const other = await open(service);
  const { registers } = service.cluster.connect();
  let switches = 1;
  const get: MetadataStore["get"] = async (key) => {
    const stored = await registers.get(key);
    if (switches-- > 0) await other.reconfigure("model").then(() => other.dropTrimmed());
    return stored;
  };
  await expect(open(service, { ...registers, get })).rejects.toMatchObject({ code: "OVERLOADED" });
  expect(await (await open(service)).tail()).toEqual({ tail: 1, sealed: false });
});

test("a missing segment that the chain still names is damage", async () => {
  const service = new TestService();
  const log = await open(service);
  service.cluster.logs.clear();
  await expect(log.tail()).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  await expect(log.append(records)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
});

/** Returns a log with `count` sealed segments of one record each, and a function that takes its metadata's quorum away. */
async function withSealed(
  service: TestService,
  count: number,
): Promise<{ readonly log: VirtualLog; readonly setQuorum: (hasQuorum: boolean) => void }> {
  const { registers } = service.cluster.connect();
  let hasQuorum = true;
  const refuse = (): Promise<never> => Promise.reject(new QuipuError("NOQUORUM", "no leader is known"));
  const log = await open(service, {
    get: (key) => (hasQuorum ? registers.get(key) : refuse()),
    compareAndSet: (...change) => (hasQuorum ? registers.compareAndSet(...change) : refuse()),
  });
  for (let i = 0; i < count; i++) {
    await log.append(records);
    await log.reconfigure("model");
  }
  return { log, setQuorum: (value) => void (hasQuorum = value) };
}

// With two, the trim learns of the new chain at the first segment, and has closed the second when it gets there.
test.each([1, 2])("a trim succeeds although another node has dropped %i of its segments", async (count) => {
  const service = new TestService();
  const { log } = await withSealed(service, count);
  await (await open(service)).trim(lsn(count));
  expect(service.cluster.logs.size).toBe(1);
  expect(log.chain().segments).toHaveLength(count + 1);
  await log.trim(lsn(count));
  expect(log.chain().segments).toHaveLength(1);
});

test.each([
  ["it would drop a segment", false],
  ["another node has dropped a segment", true],
])("a trim succeeds without a quorum of the metadata if %s", async (_, isDropped) => {
  const service = new TestService();
  const { log, setQuorum } = await withSealed(service, 1);
  if (isDropped) await (await open(service)).trim(lsn(1));
  setQuorum(false);
  await log.trim(lsn(1));
  expect(log.chain().segments).toHaveLength(2);
  setQuorum(true);
  await log.trim(lsn(1));
  expect(log.chain().segments).toHaveLength(1);
});

test("a request for the tail moves on to the next segment if its group is dropped meanwhile", async () => {
  const cluster = await TestCluster.open();
  const [leader, follower] = [await cluster.untilLeader(), cluster.follower()];
  const metadata = memoryMetadataStore();
  const parameters = encodeGroupParameters({ group: 1, members: cluster.initialMembers });
  const openOn = (member: typeof leader): Promise<VirtualLog> =>
    cluster.until(
      openVirtualLog({
        metadata,
        key: "chain",
        engines: { raft: cluster.node(member).engines.raft },
        initialEngine: "raft",
        bootstrap: { engine: "raft", parameters },
        members: { ...members, haveAll: () => true },
      }),
    );
  const [other, late] = [await openOn(leader), await openOn(follower)];
  cluster.isolate(follower);
  await cluster.until(other.reconfigure("raft"));
  await cluster.until(other.dropTrimmed());
  const { last } = await cluster.until(other.append(records));
  const tail = late.tail().catch((error: unknown) => error);
  await cluster.forMs(100);
  void late.finishSealedChain();
  await cluster.until(() => !cluster.node(follower).engines.made().includes(1));
  cluster.heal();
  expect(await cluster.until(tail)).toEqual({ tail: last + 1, sealed: false });
});
