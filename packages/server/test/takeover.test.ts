/** Tests when a standby considers the primary cluster lost, and which of its files it keeps if a renewal fails. */
import path from "node:path";
import { ArchiveFiles, type BackupSource, PrimaryCluster, StandbyFiles } from "@quipu/backup";
import { type Clock, QuipuError } from "@quipu/core";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { noState } from "@quipu/testkit/fixtures/written-cluster";
import { expect, test, vi } from "vitest";
import { standbyDirectoryAt } from "../src/standby/standby-runtime.ts";

const root = temporaryDirectory();

/** Each timer that is not cancelled within a turn of the event loop moves the time to its end. */
function hastyClock(): Pick<Clock, "setTimer" | "monotonicMs"> {
  let nowMs = 0;
  return {
    monotonicMs: () => nowMs,
    setTimer: (ms, callback) => {
      const immediate = setImmediate(() => {
        nowMs += ms;
        callback();
      });
      return () => clearImmediate(immediate);
    },
  };
}

/** The follower fails with these errors, and with the last one from then on. `changedMs`: of its only shard. */
function serves(errors: (QuipuError | undefined)[], changedMs: (nowMs: number) => number = () => 0): Promise<boolean> {
  const clock = hastyClock();
  const unused = (): Promise<never> => Promise.reject(new Error("not asked"));
  const link = { endpoints: ["http://first"], cluster: unused, nodes: unused, ping: unused, retire: unused };
  const first = new PrimaryCluster(link, clock);
  return first.serves({
    get shards() {
      return [{ changedMs: changedMs(clock.monotonicMs()) }];
    },
    finish: () => {
      const error = errors.length > 1 ? errors.shift() : errors[0];
      return error === undefined ? Promise.resolve() : Promise.reject(error);
    },
  });
}

const noQuorum = new QuipuError("NOQUORUM", "no leader is known");

test("a cluster that has an election, or one bad node, is not lost", async () => {
  expect(await serves([noQuorum, noQuorum, undefined])).toBe(true);
});

test("a cluster that fails for seconds, and sends no changes, is lost", async () => {
  expect(await serves([noQuorum])).toBe(false);
});

test("a cluster whose changes are still coming is not lost", async () => {
  await expect(serves([noQuorum], (nowMs) => nowMs)).rejects.toThrow("changes are still arriving");
});

test("a cluster that refuses the token is not lost", async () => {
  await expect(serves([new QuipuError("UNAUTHENTICATED", "wrong token")])).rejects.toThrow("still running");
});

test("a new copy stays if what is older cannot be removed", async () => {
  async function* nothing(): AsyncGenerator<Uint8Array, void> {}
  const source: BackupSource = {
    cluster: () => Promise.resolve({ cluster: "7", map: { epoch: 1, ranges: [[0, 0, 16_383]] } }),
    openState: () =>
      Promise.resolve({
        position: 8,
        ...noState,
        sent: [],
        logTimeMs: 1,
        epoch: 1,
        chunks: nothing(),
        releaseLog: () => undefined,
      }),
    readLog: nothing,
  };
  const files = new StandbyFiles(standbyDirectoryAt(path.join(root, "renewed")));
  const trim = vi.spyOn(ArchiveFiles.prototype, "trim").mockRejectedValue(new Error("EIO"));
  await expect(files.copy(source).finally(() => trim.mockRestore())).rejects.toThrow("EIO");
  expect((await files.stored())?.description.cluster).toBe("7");
});

test("a switchover also waits for a node that has entered the cluster just before the notice", async () => {
  const nodes = new Map([["n1", "http://first"]]);
  const events: string[] = [];
  const retire = async (address: string): Promise<void> => {
    nodes.set("n2", "http://second");
    events.push(address);
  };
  const unused = (): Promise<never> => Promise.reject(new Error("not asked"));
  const link = { endpoints: ["http://first"], cluster: unused, nodes: async () => new Map(nodes), retire };
  const primary = new PrimaryCluster({ ...link, ping: async () => undefined }, hastyClock());
  await primary.retire({ shards: [], finish: async () => void events.push("last changes") }, "7", "standby");
  expect(events.slice(-2)).toEqual(["http://second", "last changes"]);
});
