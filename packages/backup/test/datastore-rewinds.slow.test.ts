/** A datastore that went back in time, and a physical copy of one that is started beside the original. */
import { MustRejoin } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import type { Mark, MarkStore } from "@quipu/log";
import { describe, expect, test } from "vitest";
import { Site } from "./datastores.ts";

const wentBack = /model went back in time, or is an outdated copy of a cluster/;

describe("a running node", () => {
  test.each([true, false])(
    "marks a rewound datastore, so that only an adoption starts there (chained: %s)",
    async (chained) => {
      const site = new Site(2);
      site.datastore = site.newDatastore(chained);
      await site.startEach(1);
      await site.addTo(1, "k", 3);
      const snapshot = site.datastore.copy();
      await site.addTo(1, "k", 2);
      const whole = site.datastore.copy();
      site.datastore.replaceBy(snapshot);
      expect(await site.ending(1)).toMatch(wentBack);
      await expect(site.startEach(2)).rejects.toThrow(wentBack);
      await site.adopt();
      await site.startEach(2);
      expect(await site.addTo(2, "k")).toBe(4);
      site.lose(2);
      // The server that has all changes has no mark.
      site.datastore = whole;
      await site.startEach(1);
      expect(await site.addTo(1, "k")).toBe(6);
    },
  );

  test("ends a node that has entered first, before that evicts it", async () => {
    const site = new Site(2);
    const server = (site.datastore = site.newDatastore(true));
    await site.startEach(1);
    // In an empty log, the second node would first wait for the clock of the first.
    await site.addTo(1, "k");
    const snapshot = server.copy();
    await site.addTo(1, "k", 2);
    server.isDown = true;
    site.datastore = snapshot;
    site.host(1).isCut = true;
    await site.startEach(2);
    // From here on, both nodes see the data of the snapshot.
    for (const part of ["logs", "blobs", "registers"] as const) Object.assign(server, { [part]: snapshot[part] });
    server.isDown = false;
    expect(await site.ending(1)).toMatch(wentBack);
    await site.until(() => site.host(2).fatal.length > 0, 5_000);
    expect(site.registered(2)).toEqual(["n1", "n2"]);
    expect(await site.ending(2)).toMatch(wentBack);
  });

  test("does not mark the right server if that is back before the mark is written", async () => {
    const site = new Site(2);
    const server = (site.datastore = site.newDatastore(true));
    let whole = server;
    site.wrap = (service) => {
      const write = service.registers.compareAndSet.bind(service.registers);
      service.registers.compareAndSet = (key, version, value) => {
        if (key !== "cluster" || whole === server) return write(key, version, value);
        server.replaceBy(whole);
        whole = server;
        return Promise.reject(new QuipuError("NOQUORUM", "the server has failed over"));
      };
      return service;
    };
    await site.startEach(1);
    const snapshot = server.copy();
    await site.addTo(1, "k", 2);
    whole = server.copy();
    server.replaceBy(snapshot);
    await site.until(() => site.host(1).fatal.length > 0);
    expect(site.host(1).fatal).toEqual([expect.any(MustRejoin)]);
    site.lose(1);
    await site.startEach(2);
    expect(await site.addTo(2, "k")).toBe(3);
  });

  test("does not take a removed log for a rewind", async () => {
    const site = new Site(2);
    const server = (site.datastore = site.newDatastore(true));
    await site.startEach(1);
    await site.addTo(1, "k");
    const name = String([...server.logs.keys()].find((each) => !each.startsWith("metadata")));
    const log = server.log(name);
    server.logs.delete(name);
    await site.until(() => site.host(1).up.logProblem !== undefined);
    await site.run(3_000);
    site.lose(1);
    server.logs.set(name, log);
    await site.startEach(2);
    expect(await site.addTo(2, "k")).toBe(2);
  });
});

function marksInMemory(): MarkStore {
  const kept = new Map<string, Mark>();
  return {
    ...{ load: (log) => kept.get(log), keep: (log, mark) => void kept.set(log, mark) },
    ...{ remove: (log) => void kept.delete(log), close: () => undefined },
  };
}

describe.each([true, false])("chained: %s", (chained) => {
  test.each([0, 2])("a node with the marks of its last run notices a rewind, after %i other runs", async (runs) => {
    const site = new Site(2);
    const server = (site.datastore = site.newDatastore(chained));
    site.marksByHost.set(1, marksInMemory());
    await site.startEach(1);
    await site.stop(1);
    const snapshot = server.copy();
    await site.startEach(1);
    await site.addTo(1, "k");
    await site.stop(1);
    server.replaceBy(snapshot);
    for (let starts = 0; starts < runs; starts++) {
      await site.startEach(2);
      await site.addTo(2, "k", 2);
      await site.stop(2);
    }
    await expect(site.startEach(1)).rejects.toThrow(/lost batch|knows batch/);
    expect(await site.ending(1)).toMatch(wentBack);
    await expect(site.startEach(2)).rejects.toThrow(wentBack);
  });

  test("a node that was cut off notices a rewind, although the logs have grown beyond what it knows", async () => {
    const site = new Site(2);
    const server = (site.datastore = site.newDatastore(chained));
    await site.startEach(1);
    await site.addTo(1, "k");
    const snapshot = server.copy();
    await site.addTo(1, "k");
    server.isDown = true;
    site.datastore = snapshot;
    site.host(1).isCut = true;
    await site.startEach(2);
    await site.addTo(2, "k", 2);
    site.lose(2);
    await site.run(3_000);
    server.replaceBy(snapshot);
    server.isDown = false;
    expect(await site.ending(1)).toMatch(wentBack);
  });
});

test("a node of a physical copy gets no link to the original, although that has a node with its name and number", async () => {
  const site = new Site(3);
  await site.startEach(1);
  const snapshot = site.datastore.copy();
  await site.startEach(2);
  site.datastore = snapshot;
  const linksOf = (number: number) =>
    (site.control(number).peers?.peers ?? []).flatMap(({ name, reachable }) => (reachable ? name : []));
  const starting = site.start(3);
  for (let step = 0; step < 30; step++) {
    await site.run(100);
    expect(linksOf(3)).toEqual([]);
  }
  await site.result(starting);
  expect([site.control(3).startMode.name, site.nodeOn(3)]).toEqual([site.control(2).startMode.name, site.nodeOn(2)]);
  expect(linksOf(2)).toEqual(["n1"]);
});

describe("the archive", () => {
  const archived = (): Site => new Site(4, { shards: 2, isArchived: () => true });

  test("has no gap after the loss of all nodes, and as few reports as there were nodes at a time", async () => {
    const site = archived();
    await site.startArchiving(1);
    const keys = [0, 1].map((shard) => site.keyOf(shard));
    await site.run(6_000);
    let atMs = 0;
    for (const host of [2, 3, 4]) {
      // These changes are published and could be trimmed, but are not archived yet.
      for (const key of keys) await site.addTo(host - 1, key, 20);
      await site.run(1_200);
      atMs ||= site.clock.wallMs();
      site.lose(host - 1);
      const archive = await site.startArchiving(host);
      await site.run(20_000);
      expect([archive.gaps, archive.problem, archive.check?.isConfirmed]).toEqual([0, undefined, true]);
    }
    const names = [...site.files.keys()];
    expect(names.filter((name) => name.startsWith("backups/"))).toHaveLength(1);
    expect(names.filter((name) => name.includes("/reach/"))).toHaveLength(2);
    site.lose(4);
    for (const [at, count] of [
      [atMs, 21],
      [undefined, 61],
    ]) {
      site.datastore = site.newDatastore();
      await site.restoreArchive(at === undefined ? {} : { at });
      await site.startEach(1);
      for (const key of keys) expect(await site.addTo(1, key)).toBe(count);
      site.lose(1);
    }
    site.allFine();
  });

  test("is confirmed within a round for a node that joins an idle cluster, and at once after a stop of all", async () => {
    const site = archived();
    await site.startArchiving(1);
    await site.run(6_000);
    const { check } = await site.startArchiving(2);
    await site.until(() => check?.isConfirmed === true, 6_500);
    for (const host of [1, 2]) await site.stop(host);
    const next = await site.startArchiving(3);
    expect(await site.result(next.check?.first)).toBeUndefined();
    expect(next.check?.isConfirmed).toBe(true);
    site.allFine();
  });

  test.each([0, 1])("shows a starting cluster that shard %i went back, and has its lost changes", async (shard) => {
    const site = archived();
    await site.startArchiving(1);
    const key = site.keyOf(shard);
    await site.run(6_000);
    const snapshot = site.datastore.copy();
    await site.addTo(1, key, shard === 0 ? 1 : 30);
    await site.run(12_000);
    site.lose(1);
    site.datastore.replaceBy(snapshot);
    const { check } = await site.startArchiving(2);
    expect(String(await site.result(check?.first))).toMatch(
      shard === 0 ? /has a different change at/ : /its log ends at/,
    );
    expect(await site.ending(2)).toMatch(wentBack);
    await expect(site.startEach(3)).rejects.toThrow("restore the archive into an empty datastore");
    site.datastore = site.newDatastore();
    await site.restoreArchive();
    await site.startEach(3);
    expect(await site.addTo(3, key)).toBe(shard === 0 ? 2 : 31);
  });

  test("gets nothing from a physical copy of an idle cluster, which ends", async () => {
    const site = archived();
    await site.startArchiving(1);
    await site.addTo(1, "k", 5);
    await site.run(6_000);
    site.datastore = site.datastore.copy();
    const { check } = await site.startArchiving(2);
    expect(await site.result(check?.first)).toBeUndefined();
    await site.addTo(2, "k", 3);
    expect(await site.ending(2)).toMatch(wentBack);
    expect(check?.isConfirmed).toBe(false);
    await site.run(6_000);
    site.allFine();
    site.datastore = site.newDatastore();
    await site.restoreArchive();
    await site.startEach(3);
    expect(await site.addTo(3, "k")).toBe(6);
  });

  test("of another history keeps a node from joining, but does not stop a running cluster", async () => {
    const site = archived();
    await site.startEach(1);
    const original = site.datastore;
    site.datastore = original.copy();
    await site.startArchiving(2);
    await site.addTo(2, "k", 9);
    await site.run(6_000);
    site.lose(2);
    site.datastore = original;
    await site.startArchiving(3);
    expect(await site.ending(3)).toMatch(wentBack);
    await site.startEach(4);
    expect(await site.addTo(4, "k")).toBe(1);
    site.allFine();
  });
});
