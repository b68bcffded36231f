/** A node whose calls to a segment get no answer, because the other members have switched and removed their groups. */
import type { MemberId } from "@quipu/consensus";
import { lsn } from "@quipu/core";
import { describe, expect, test } from "vitest";
import {
  type Chain,
  type LogletEngine,
  memoryEngine,
  memoryMetadataStore,
  type MetadataStore,
  openVirtualLog,
  type Register,
  type VirtualLog,
} from "../src/mod.ts";
import { announced, encodeChain, extended } from "../src/virtual-log/chain.ts";
import { bothEngines, bytesOf, TestCluster } from "./group-harness.ts";

interface LeftBehind {
  readonly cluster: TestCluster;
  readonly log: VirtualLog;
  /** Stores the chain that another node has completed, and returns the time at which this node hears of it. */
  readonly switchElsewhere: () => Promise<number>;
}

describe.each(bothEngines)("%s", (engine) => {
  /** Opens a virtual log on a follower, which then hears nothing more from its group. */
  async function leftBehind(): Promise<LeftBehind> {
    const cluster = await TestCluster.open({ engine, settings: { forwardWindow: 1 } });
    await cluster.untilLeader();
    const follower: MemberId = cluster.follower();
    const [registers, watchers] = [new Map<string, Register>(), new Set<() => void>()];
    const metadata: MetadataStore = {
      ...memoryMetadataStore(registers),
      known: (key) => registers.get(key),
      watch: (onChange) => (watchers.add(onChange), { close: () => void watchers.delete(onChange) }),
    };
    const memory = memoryEngine();
    const group: LogletEngine = { ...memoryEngine(), open: () => Promise.resolve(cluster.node(follower).log) };
    const log = await openVirtualLog({ metadata, key: "c", engines: { group, memory }, initialEngine: "group" });
    const { last } = await cluster.until(log.append([bytesOf("a")]));
    cluster.isolate(follower);
    const switchElsewhere = async (): Promise<number> => {
      let chain: Chain = log.chain();
      if (chain.next === undefined) chain = announced(chain, { engine: "memory", parameters: await memory.prepare() });
      chain = extended(chain, lsn(last + 1));
      registers.set("c", { version: chain.version, value: encodeChain(chain) });
      for (const onChange of watchers) onChange();
      return cluster.nowMs;
    };
    return { cluster, log, switchElsewhere };
  }

  test("a forwarded append is soon in doubt, and one that no leader has seen goes to the successor", async () => {
    const { cluster, log, switchElsewhere } = await leftBehind();
    const outcomes = Promise.allSettled([log.append([bytesOf("b")]), log.append([bytesOf("c")])]);
    const sinceMs = await switchElsewhere();
    expect(await cluster.until(outcomes)).toMatchObject([
      { reason: { code: "LOG_APPEND_UNKNOWN" } },
      { status: "fulfilled" },
    ]);
    expect(cluster.nowMs - sinceMs).toBeLessThan(1_000);
  });

  test("its own seal does not keep it from the chain that another node has completed", async () => {
    const { cluster, log, switchElsewhere } = await leftBehind();
    const switched = log.reconfigure("memory");
    await cluster.until(() => log.chain().next !== undefined);
    const sinceMs = await switchElsewhere();
    expect((await cluster.until(switched)).segments.map((each) => each.engine)).toEqual(["group", "memory"]);
    expect(cluster.nowMs - sinceMs).toBeLessThan(1_000);
  });

  test("a tail is read from the successor", async () => {
    const { cluster, log, switchElsewhere } = await leftBehind();
    const tail = log.tail();
    await cluster.forMs(100);
    const sinceMs = await switchElsewhere();
    expect(await cluster.until(tail)).toMatchObject({ sealed: false });
    expect(cluster.nowMs - sinceMs).toBeLessThan(1_000);
  });
});
