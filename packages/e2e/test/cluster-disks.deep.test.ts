/**
 * Disks of a real cluster: a single server's directory becomes that of the first node, a damaged log is repaired, a
 * full disk recovers.
 */
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from "node:fs";
import path from "node:path";
import { ChildServer, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection, RawError } from "@quipu/testkit/raw-connection";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

function ask(server: ChildServer, ...words: readonly string[]): Promise<unknown> {
  return RawConnection.askOnce(server.respPort, ...words);
}

test(
  "a single server becomes the first node of a cluster and keeps all acknowledged changes",
  { timeout: 180_000 },
  async () => {
    const directory = temporaryDirectory();
    const cluster = await LocalCluster.prepare({ directory, nodes: 3, startTimeoutMs: 90_000 });
    const [first, second, third] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
    const single = await ChildServer.start({ dataDirectory: first.dataDirectory });
    expect(await ask(single, "INCRBY", "before", "41")).toBe(41);
    expect(await ask(single, "Q.ONCE", "order-7", "INCR", "before")).toBe(42);
    const [session] = (await ask(single, "Q.SESSION")) as readonly [string];
    const batch = ["Q.BATCH", session, "1", "1", "ADD", "batched", "5"];
    expect((await ask(single, ...batch)) as readonly unknown[]).toMatchObject({ 1: 0, 2: [5] });
    await single.stop("SIGTERM");
    try {
      await cluster.startNodes();
      for (const { server } of cluster.nodes) expect(await ask(server, "GET", "before")).toBe("42");
      expect(await ask(second.server, "Q.ONCE", "order-7", "INCR", "before")).toBe(42);
      expect((await ask(third.server, ...batch)) as readonly unknown[]).toMatchObject({ 1: 1, 2: [5] });
      await cluster.stop("SIGTERM");
      // The directory belongs to a cluster now: alone, the server would count without the other nodes.
      await expect(ChildServer.start({ dataDirectory: first.dataDirectory })).rejects.toThrow(/cluster/);
    } finally {
      cluster.killNow();
    }
  },
);

describe("a cluster whose disks fail", () => {
  const directory = temporaryDirectory();
  let cluster: ChaosCluster;

  beforeAll(async () => {
    cluster = await ChaosCluster.start(directory, 3);
  }, 120_000);

  afterAll(async () => {
    const { surprises } = cluster;
    await cluster.dispose();
    expect(surprises).toEqual([]);
  });

  test(
    "flipped bytes in a follower's log are reported and repaired from the other nodes",
    { timeout: 180_000 },
    async () => {
      const leader = await cluster.leader();
      const node = cluster.nodes.find((each) => each !== leader) as LocalNode;
      for (let count = 1; count <= 50; count++) expect(await ask(leader.server, "INCR", "damaged")).toBe(count);
      await cluster.kill(node);
      flipBytes(path.join(node.dataDirectory, "wal"));
      await cluster.restart(node);
      await cluster.whenWhole();
      expect(await ask(node.server, "GET", "damaged")).toBe("50");
      await cluster.whenEqual();
      await cluster.stop(node);
      const { stderr } = await node.server.exited;
      expect(stderr).toContain("this node's log was damaged");
      await cluster.restart(node);
    },
  );

  test(
    "with a full disk, the leader rejects writes or another node leads; the cluster recovers when there is space",
    { timeout: 180_000 },
    async () => {
      const leader = await cluster.leader();
      const value = "x".repeat(400_000);
      await cluster.tell(leader, { type: "disk", state: "full" });
      let taken = 0;
      let refusal: string | undefined;
      await cluster.until("a refusal or another leader", async () => {
        const reply = await ask(leader.server, "SET", `large:${taken % 10}`, value).catch(() => "lost");
        if (reply instanceof RawError) refusal = reply.text;
        else taken++;
        return refusal !== undefined || (await cluster.leader()) !== leader ? true : undefined;
      });
      if (refusal !== undefined) expect(refusal).toMatch(/^(OVERLOADED|NOQUORUM|INDOUBT)/);
      await cluster.tell(leader, { type: "disk", state: "good" });
      await cluster.until("a write", async () =>
        (await ask(leader.server, "SET", "room", "1")) === "OK" ? true : undefined,
      );
      await cluster.whenWhole();
      for (const { server } of cluster.nodes) expect(await ask(server, "GET", "room")).toBe("1");
      await cluster.whenEqual();
    },
  );
});

/** A position within the written part and far from its end, so that no crash could cause this damage. */
function flipBytes(wal: string): void {
  const name = readdirSync(wal).find((each) => /^wal-\d+$/.test(each)) as string;
  const bytes = readFileSync(path.join(wal, name));
  let used = bytes.length;
  while (used > 0 && bytes[used - 1] === 0) used--;
  const at = Math.floor(used / 2);
  const descriptor = openSync(path.join(wal, name), "r+");
  writeSync(descriptor, Buffer.from(bytes.subarray(at, at + 64).map((byte) => byte ^ 0xff)), 0, 64, at);
  closeSync(descriptor);
}
