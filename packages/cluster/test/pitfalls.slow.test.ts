/**
 * Known bugs of other implementations, one test each, named after the case, as far as they concern complete nodes. P15–P17
 * are in pitfalls-under-load.deep.test.ts, a part of P2 is in pitfalls-installing.deep.test.ts, others are in the packages
 * consensus, log and counters.
 */
import type { QuipuError } from "@quipu/core";
import { stride } from "@quipu/processes/testing";
import { TestCell } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import type { CellNodeOptions } from "../src/mod.ts";
import { addMany, allFine, Power, settings, startAgain, storedPosition } from "./power-failures.ts";

/** State hashes at each position, of all nodes and all their runs. */
class HashLedger {
  readonly #hashes: Map<number, string> = new Map();
  readonly #last: Map<number, number> = new Map();
  readonly differences: string[] = [];
  /** How often two nodes were compared at the same position. */
  compared = 0;

  /** Records the hash of every node at its current position. */
  look(cell: TestCell): void {
    for (const { number, node } of cell.hosts) {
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

describe("P1 etcd 13766: the applied index was durable without the state, and replicas differed undetected", () => {
  /** The power of node 3 fails during checkpoints, one I/O operation later each time. */
  async function crashesInCheckpoints(options: Partial<CellNodeOptions>): Promise<HashLedger> {
    const ledger = new HashLedger();
    const cell = new TestCell(3, { settings, observeGroup: () => ledger.look(cell), ...options });
    await cell.startAll();
    for (let operations = 0, isOver = false; !isOver && ledger.differences.length === 0; operations++) {
      cell.crash(3);
      const power = new Power(cell, 3, operations % 2 === 0 ? "all" : "none", operations);
      void cell.start(3, false, { store: power.store });
      await cell.until(() => cell.host(3).node?.isServing === true);
      await addMany(cell, 1, 4);
      await cell.hashes();
      power.watch();
      const written = cell
        .host(3)
        .up.checkpoint()
        .then(() => (isOver = true));
      written.catch(() => undefined);
      await cell.until(() => isOver || !power.isOn);
      cell.host(3).disk.fault = undefined;
      power.off();
      // A start refuses a state that does not have its hash, and fetches another from the other nodes.
      await storedPosition(cell, 3).catch((error: QuipuError) => ledger.differences.push(`stored: ${error.code}`));
      void cell.start(3);
      await cell.until(() => cell.host(3).node?.isServing === true);
      await addMany(cell, 2, 1);
      await cell.hashes();
    }
    allFine(cell);
    return ledger;
  }

  test("if a checkpoint is interrupted at any I/O operation, replicas at the same position have the same state", async () => {
    const { differences, compared } = await crashesInCheckpoints({});
    expect(differences).toEqual([]);
    expect(compared).toBeGreaterThan(20);
  });

  test("writing position and state in two batches is detected by the hash of the state", async () => {
    const mutations = { checkpointer: "position-not-atomic-with-state" } as const;
    const { differences } = await crashesInCheckpoints({ mutations });
    expect(differences).not.toEqual([]);
  });
});

describe("P2 etcd 14685, 17780: maintenance interrupted by a crash lost data or went back", () => {
  test.each(["all", "none"] as const)(
    "checkpoint and trim with a power failure at each I/O operation that keeps %s",
    async (keeps) => {
      const cell = new TestCell(3, { settings });
      await cell.startAll();
      let adds = 0;
      for (let operations = 0, isOver = false; !isOver; operations += stride()) {
        const power = new Power(cell, 3, keeps, operations);
        cell.crash(3);
        void cell.start(3, false, { store: power.store });
        await cell.until(() => cell.host(3).node?.isServing === true);
        await cell.add(1, "a");
        adds++;
        await cell.hashes();
        // The other nodes have reported their positions, so the next report of this node causes a trim at once.
        for (const number of [1, 2]) await cell.host(number).up.checkpoint();
        await cell.run(1_500);
        const appliedBefore = cell.host(3).up.machine.appliedLsn;
        const storedBefore = await storedPosition(cell, 3);
        power.watch();
        let isWritten = false;
        void cell
          .host(3)
          .up.checkpoint()
          .then(() => (isWritten = true))
          .catch(() => undefined);
        const isTrimmed = (): boolean =>
          isWritten && (cell.host(3).node?.logGroup?.inspect().start.index ?? 0) >= appliedBefore;
        await cell.until(() => isTrimmed() || !power.isOn);
        if (power.isOn) await cell.run(200);
        isOver = power.isOn;
        cell.host(3).disk.fault = undefined;
        power.off();
        const stored = await storedPosition(cell, 3);
        expect(stored).toBeGreaterThanOrEqual(storedBefore);
        // Everything that is trimmed from the log is in the store, and no applied change is undone.
        expect(await startAgain(cell)).toBeLessThanOrEqual(stored);
        expect(cell.host(3).up.machine.appliedLsn).toBeGreaterThanOrEqual(appliedBefore);
        expect(cell.host(3).up.status.identity.generation).toBe(0);
        expect(await cell.read(3, "a")).toBe(`1:${adds}`);
      }
      expect(new Set(await cell.hashes()).size).toBe(1);
      allFine(cell);
    },
  );
});

describe("P12 CTRL (FAST'18): a voter whose log is damaged forgets what it acknowledged", () => {
  /**
   * Nodes 2 and 3 acknowledge a write that node 1 misses. Then 3 is down and the log of 2 is damaged, so no running node has
   * the write. If 2 voted under its old identity, the write would be lost.
   */
  async function damaged(options: Partial<CellNodeOptions>): Promise<TestCell> {
    const cell = new TestCell(3, { settings, ...options });
    await cell.startAll();
    await cell.until(() => cell.leader > 0);
    cell.host(1).isCut = true;
    await cell.until(() => cell.leader > 1);
    expect(await cell.add(2, "a")).toBe("1:1");
    for (const { number } of cell.hosts) cell.crash(number);
    cell.host(1).isCut = false;
    const { disk } = cell.host(2);
    const path = disk.paths().find((name) => name.startsWith("wal/") && disk.bytes(name).some((byte) => byte !== 0));
    disk.flipBit(path as string, 8 * 200);
    for (const number of [1, 2]) void cell.start(number);
    await cell.run(20_000);
    return cell;
  }

  test("it does not vote or count for a majority; it returns with a new generation when there is a majority", async () => {
    const cell = await damaged({});
    expect(cell.leader).toBe(0);
    expect([1, 2].map((number) => cell.host(number).up.isServing)).toEqual([false, false]);
    const { identity, damage } = cell.host(2).up.status;
    expect(damage).toContain("wal/");
    expect(identity.generation).not.toBe(0);
    const view = cell.host(2).up.metadataGroup?.inspect();
    expect(view).toMatchObject({ member: cell.host(2).up.member, role: "follower" });
    // The old member would be asked, but no node answers under its id.
    expect(cell.host(2).up.member).not.toBe(2);

    void cell.start(3);
    await cell.until(() => cell.hosts.every(({ node }) => node?.isServing === true));
    for (const number of [1, 2, 3]) expect(await cell.read(number, "a")).toBe("1:1");
    await cell.until(() => {
      const configuration = cell.host(cell.leader).up.logGroup?.inspect().configuration;
      return configuration?.voters.includes(cell.host(2).up.member) === true && configuration.outgoing.length === 0;
    });
    expect(cell.host(cell.leader).up.logGroup?.inspect().configuration.voters).not.toContain(2);
    expect(new Set(await cell.hashes()).size).toBe(1);
    allFine(cell);
  });

  test("with its old identity, it would help to elect a leader without the acknowledged write", async () => {
    const cell = await damaged({ mutations: { cell: "rejoin-under-old-identity" } });
    expect(await cell.read(1, "a")).toBe("1:nil");
  });
});
