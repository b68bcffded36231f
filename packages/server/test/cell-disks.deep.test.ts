/**
 * Disks of a real cell: a single server's directory becomes that of the first node, a damaged log is repaired, a full disk
 * recovers.
 */
import path from "node:path";
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from "node:fs";
import { ChaosCell } from "@quipu/testkit/chaos/chaos-cell";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection, RawError } from "@quipu/testkit/raw-connection";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ChildServer } from "../src/local-cell/child-server.ts";
import { LocalCell, type LocalNode } from "../src/local-cell/local-cell.ts";

function ask(server: ChildServer, ...words: readonly string[]): Promise<unknown> {
  return RawConnection.askOnce(server.respPort, ...words);
}

test(
  "a single server becomes the first node of a cell and keeps all acknowledged changes",
  { timeout: 180_000 },
  async () => {
    const directory = temporaryDirectory();
    const cell = await LocalCell.prepare({ directory, nodes: 3, startTimeoutMs: 90_000 });
    const [first, second, third] = cell.nodes as readonly [LocalNode, LocalNode, LocalNode];
    const single = await ChildServer.start({ dataDirectory: first.dataDirectory });
    expect(await ask(single, "INCRBY", "before", "41")).toBe(41);
    expect(await ask(single, "Q.ONCE", "order-7", "INCR", "before")).toBe(42);
    const [session] = (await ask(single, "Q.SESSION")) as readonly [string];
    const batch = ["Q.BATCH", session, "1", "1", "ADD", "batched", "5"];
    expect((await ask(single, ...batch)) as readonly unknown[]).toMatchObject({ 1: 0, 2: [5] });
    await single.stop("SIGTERM");
    try {
      await cell.startAll();
      for (const { server } of cell.nodes) expect(await ask(server, "GET", "before")).toBe("42");
      expect(await ask(second.server, "Q.ONCE", "order-7", "INCR", "before")).toBe(42);
      expect((await ask(third.server, ...batch)) as readonly unknown[]).toMatchObject({ 1: 1, 2: [5] });
      await cell.stop("SIGTERM");
      // The directory belongs to a cell now: alone, the server would count without the other nodes.
      await expect(ChildServer.start({ dataDirectory: first.dataDirectory })).rejects.toThrow(/cell/);
    } finally {
      cell.killNow();
    }
  },
);

describe("a cell whose disks fail", () => {
  const directory = temporaryDirectory();
  let cell: ChaosCell;

  beforeAll(async () => {
    cell = await ChaosCell.start(directory, 3);
  }, 120_000);

  afterAll(async () => {
    const { surprises } = cell;
    await cell.dispose();
    expect(surprises).toEqual([]);
  });

  test(
    "flipped bytes in a follower's log are reported and repaired from the other nodes",
    { timeout: 180_000 },
    async () => {
      const leader = await cell.leader();
      const node = cell.nodes.find((each) => each !== leader) as LocalNode;
      for (let count = 1; count <= 50; count++) expect(await ask(leader.server, "INCR", "damaged")).toBe(count);
      await cell.kill(node);
      flipBytes(path.join(node.dataDirectory, "wal"));
      await cell.restart(node);
      await cell.whenWhole();
      expect(await ask(node.server, "GET", "damaged")).toBe("50");
      await cell.whenEqual();
      await cell.stop(node);
      const { stderr } = await node.server.exited;
      expect(stderr).toContain("the log of this node was damaged");
      await cell.restart(node);
    },
  );

  test(
    "with a full disk, the leader rejects writes or another node leads; the cell recovers when there is space",
    { timeout: 180_000 },
    async () => {
      const leader = await cell.leader();
      const value = "x".repeat(400_000);
      await cell.tell(leader, { type: "disk", state: "full" });
      let taken = 0;
      let refusal: string | undefined;
      await cell.until("a refusal or another leader", async () => {
        const reply = await ask(leader.server, "SET", `large:${taken % 10}`, value).catch(() => "lost");
        if (reply instanceof RawError) refusal = reply.text;
        else taken++;
        return refusal !== undefined || (await cell.leader()) !== leader ? true : undefined;
      });
      if (refusal !== undefined) expect(refusal).toMatch(/^(OVERLOADED|NOQUORUM|INDOUBT)/);
      await cell.tell(leader, { type: "disk", state: "good" });
      await cell.until("a write", async () =>
        (await ask(leader.server, "SET", "room", "1")) === "OK" ? true : undefined,
      );
      await cell.whenWhole();
      for (const { server } of cell.nodes) expect(await ask(server, "GET", "room")).toBe("1");
      await cell.whenEqual();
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
