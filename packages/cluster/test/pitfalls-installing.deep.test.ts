/**
 * A known bug of other implementations: maintenance that a crash interrupted. Here it is the installation of a
 * snapshot.
 */
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { addMany, allFine, Power, settings, startAgain, storedPosition, trimAll } from "./power-failures.ts";

describe("etcd 14685, 17780: maintenance interrupted by a crash lost data or went back", () => {
  test.each(["all", "none"] as const)(
    "installing a snapshot with a power failure at each I/O operation that keeps %s",
    async (keeps) => {
      const cluster = new TestCluster(3, { settings });
      await cluster.startAll();
      await addMany(cluster, 1, 20);
      let installs = 0;
      let incarnations = 0;
      for (let operations = 0, isOver = false; !isOver; operations++) {
        const appliedBefore = cluster.host(3).up.machine.appliedLsn;
        cluster.crash(3);
        const added = await cluster.add(1, "a");
        await addMany(cluster, 2, 3);
        await trimAll(cluster, [1, 2]);
        const power = new Power(cluster, 3, keeps, operations);
        power.watch();
        void cluster.start(3, false, { store: power.slowStore() });
        await cluster.until(() => !power.isOn || cluster.host(3).node?.isServing === true);
        isOver = power.isOn;
        cluster.host(3).disk.fault = undefined;
        if (!power.isOn) {
          const stored = await storedPosition(cluster, 3);
          // The log starts after a durable state, or has not started again.
          expect(await startAgain(cluster)).toBeLessThanOrEqual(stored);
        }
        incarnations++;
        installs += cluster.host(3).up.shard.status.snapshotsInstalled;
        expect(cluster.host(3).up.machine.appliedLsn).toBeGreaterThan(appliedBefore);
        expect(await cluster.read(3, "a")).toBe(added);
        expect(cluster.host(3).up.status.identity.generation).toBe(0);
        expect(new Set(await cluster.hashes()).size).toBe(1);
      }
      // Both kinds of crashes occurred: before the state was durable, and after.
      expect(installs).toBeGreaterThan(5);
      expect(incarnations - installs).toBeGreaterThan(5);
      allFine(cluster);
    },
  );
});
