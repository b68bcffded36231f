/**
 * Known bugs of other implementations that concern complete nodes, one test each, named after the case. More are in
 * pitfalls-under-load.deep.test.ts, pitfalls-installing.deep.test.ts, and the packages consensus, log and state.
 */
import type { QuipuError } from "@quipu/core";
import { stride } from "@quipu/processes/testing";
import { TestCluster } from "@quipu/simulator/testing";
import type { StateStore } from "@quipu/store";
import { describe, expect, test } from "vitest";
import { addMany, allFine, Power, settings, startAgain, storedPosition } from "./power-failures.ts";

/** State hashes at each position, of all nodes and all their runs. */
class HashLedger {
  readonly #hashes: Map<number, string> = new Map();
  readonly #last: Map<number, number> = new Map();
  readonly differences: string[] = [];
  /** How often two nodes were compared at the same position. */
  compared = 0;

  /** Records the hash of every node at its current position. */
  look(cluster: TestCluster): void {
    for (const { number, node } of cluster.hosts) {
      if (node?.isServing !== true) continue;
      const { machine } = node;
      if (this.#last.get(number) === machine.appliedLsn) continue;
      this.#last.set(number, machine.appliedLsn);
      const hash = machine.stateHash();
      const known = this.#hashes.get(machine.appliedLsn);
      if (known !== undefined) this.compared++;
      if (known !== undefined && known !== hash) this.differences.push(`node ${number} at ${machine.appliedLsn}`);
      this.#hashes.set(machine.appliedLsn, known ?? hash);
    }
  }
}

describe("etcd 13766: the applied index was durable without the state, and replicas differed undetected", () => {
  /** The power of node 3 fails during checkpoints, one I/O operation later each time. */
  async function crashesInCheckpoints(addBug?: (store: StateStore) => void): Promise<HashLedger> {
    const ledger = new HashLedger();
    const cluster = new TestCluster(3, { settings, observeGroup: () => ledger.look(cluster) });
    await cluster.startAll();
    for (let operations = 0, isOver = false; !isOver && ledger.differences.length === 0; operations++) {
      cluster.crash(3);
      const power = new Power(cluster, 3, operations % 2 === 0 ? "all" : "none", operations);
      const store = power.slowStore();
      addBug?.(store);
      void cluster.start(3, false, { store });
      await cluster.until(() => cluster.host(3).node?.isServing === true);
      await addMany(cluster, 1, 4);
      await cluster.hashes();
      power.watch();
      const written = cluster
        .host(3)
        .up.checkpoint()
        .then(() => (isOver = true));
      written.catch(() => undefined);
      await cluster.until(() => isOver || !power.isOn);
      cluster.host(3).disk.fault = undefined;
      power.off();
      // A start refuses a state that does not have its hash, and fetches another from the other nodes.
      await storedPosition(cluster, 3).catch((error: QuipuError) => ledger.differences.push(`stored: ${error.code}`));
      void cluster.start(3);
      await cluster.until(() => cluster.host(3).node?.isServing === true);
      await addMany(cluster, 2, 1);
      await cluster.hashes();
    }
    allFine(cluster);
    return ledger;
  }

  test("if a checkpoint is interrupted at any I/O operation, replicas at the same position have the same state", async () => {
    const { differences, compared } = await crashesInCheckpoints();
    expect(differences).toEqual([]);
    expect(compared).toBeGreaterThan(20);
  });

  test("writing position and state in two steps is detected by the hash of the state", async () => {
    const { differences } = await crashesInCheckpoints((store) => {
      const update = store.update.bind(store);
      store.update = async (shard, change, committed) => {
        await update(shard, (present) => ({ ...change(present), files: present?.files ?? [] }));
        await update(shard, change, committed);
      };
    });
    expect(differences).not.toEqual([]);
  });
});

describe("etcd 14685, 17780: maintenance interrupted by a crash lost data or went back", () => {
  test.each(["all", "none"] as const)(
    "checkpoint and trim with a power failure at each I/O operation that keeps %s",
    async (keeps) => {
      const cluster = new TestCluster(3, { settings });
      await cluster.startAll();
      let adds = 0;
      for (let operations = 0, isOver = false; !isOver; operations += stride()) {
        const power = new Power(cluster, 3, keeps, operations);
        cluster.crash(3);
        void cluster.start(3, false, { store: power.slowStore() });
        await cluster.until(() => cluster.host(3).node?.isServing === true);
        await cluster.add(1, "a");
        adds++;
        await cluster.hashes();
        // The other nodes have reported their positions, so the next report of this node causes a trim at once.
        for (const number of [1, 2]) await cluster.host(number).up.checkpoint();
        await cluster.run(1_500);
        const appliedBefore = cluster.host(3).up.machine.appliedLsn;
        const storedBefore = await storedPosition(cluster, 3);
        power.watch();
        let isWritten = false;
        void cluster
          .host(3)
          .up.checkpoint()
          .then(() => (isWritten = true))
          .catch(() => undefined);
        const isTrimmed = (): boolean =>
          isWritten && (cluster.host(3).node?.logGroup?.inspect().start.index ?? 0) >= appliedBefore;
        await cluster.until(() => isTrimmed() || !power.isOn);
        if (power.isOn) await cluster.run(200);
        isOver = power.isOn;
        cluster.host(3).disk.fault = undefined;
        power.off();
        const stored = await storedPosition(cluster, 3);
        expect(stored).toBeGreaterThanOrEqual(storedBefore);
        // Everything that is trimmed from the log is in the store, and no applied change is undone.
        expect(await startAgain(cluster)).toBeLessThanOrEqual(stored);
        expect(cluster.host(3).up.machine.appliedLsn).toBeGreaterThanOrEqual(appliedBefore);
        expect(cluster.host(3).up.status.identity.generation).toBe(0);
        expect(await cluster.read(3, "a")).toBe(`1:${adds}`);
      }
      expect(new Set(await cluster.hashes()).size).toBe(1);
      allFine(cluster);
    },
  );
});

describe("CTRL (FAST'18): a voter whose log is damaged forgets what it acknowledged", () => {
  /**
   * Nodes 2 and 3 acknowledge a write that node 1 misses. Then 3 is down and the log of 2 is damaged, so no running
   * node has the write. If 2 voted under its old identity, the write would be lost.
   */
  async function damaged(): Promise<TestCluster> {
    const cluster = new TestCluster(3, { settings });
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    cluster.host(1).isCut = true;
    await cluster.until(() => cluster.leader > 1);
    expect(await cluster.add(2, "a")).toBe("1:1");
    for (const { number } of cluster.hosts) cluster.crash(number);
    cluster.host(1).isCut = false;
    const { disk } = cluster.host(2);
    const path = disk.paths().find((name) => name.startsWith("wal/") && disk.bytes(name).some((byte) => byte !== 0));
    disk.flipBit(path as string, 8 * 200);
    for (const number of [1, 2]) void cluster.start(number);
    await cluster.run(20_000);
    return cluster;
  }

  test("it does not vote or count for a majority; it returns with a new generation when there is a majority", async () => {
    const cluster = await damaged();
    expect(cluster.leader).toBe(0);
    expect([1, 2].map((number) => cluster.host(number).up.isServing)).toEqual([false, false]);
    const { identity, damage } = cluster.host(2).up.status;
    expect(damage).toContain("wal/");
    expect(identity.generation).not.toBe(0);
    const view = cluster.host(2).up.metadataGroup?.inspect();
    expect(view).toMatchObject({ member: cluster.host(2).up.member, role: "follower" });
    // The old member would be asked, but no node answers under its id.
    expect(cluster.host(2).up.member).not.toBe(2);

    void cluster.start(3);
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    for (const number of [1, 2, 3]) expect(await cluster.read(number, "a")).toBe("1:1");
    await cluster.until(() => {
      const configuration = cluster.host(cluster.leader).up.logGroup?.inspect().configuration;
      return configuration?.voters.includes(cluster.host(2).up.member) === true && configuration.outgoing.length === 0;
    });
    expect(cluster.host(cluster.leader).up.logGroup?.inspect().configuration.voters).not.toContain(2);
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });
});
