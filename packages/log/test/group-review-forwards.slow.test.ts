/** Very late forwards: from an earlier incarnation, or from a stream that its sender has abandoned. */
import type { MemberId } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import type { GroupEngine, PeerMessage } from "@quipu/protocol";
import { describe, expect, test } from "vitest";
import { bothEngines, bytesOf, Reading, TestCluster } from "./group-harness.ts";

async function openCluster(
  engine: GroupEngine,
  seed: number,
): Promise<{ cluster: TestCluster; leader: MemberId; follower: MemberId }> {
  const cluster = await TestCluster.open({ engine, seed });
  const leader = await cluster.untilLeader();
  return { cluster, leader, follower: cluster.follower() };
}

const code = (append: Promise<unknown>): Promise<string> =>
  append.then(
    () => "ok",
    (error: unknown) => (error instanceof QuipuError ? error.code : String(error)),
  );

describe.each(bothEngines)("%s:", (engine) => {
  test("a forward of an earlier life does not stand in the way of this one's", async () => {
    const { cluster, leader, follower } = await openCluster(engine, 1);
    const { log, hub } = cluster.node(follower);
    expect(await cluster.until(code(log.append([bytesOf("a")])))).toBe("ok");
    const { group } = cluster.group(leader);
    const { term } = cluster.group(leader).inspect();
    const records = [bytesOf("late")];
    const call = { kind: "call", ticket: 77, sequence: 1, body: { kind: "append", records } } as const;
    for (const rpc of [{ kind: "open", nonce: 77 } as const, call])
      hub.send(leader, { type: "forward", group, term, rpc });
    await cluster.forMs(20);
    expect(await cluster.until(code(log.append([bytesOf("b")])), 1000)).toBe("ok");
  });

  test("what a sender has given up is not proposed behind what it sent since", async () => {
    const { cluster, leader, follower } = await openCluster(engine, 2);
    const { log, hub } = cluster.node(follower);
    const kept: PeerMessage[] = [];
    const send = hub.send.bind(hub);
    hub.send = (to, message) =>
      message.type === "forward" && message.rpc.kind === "call" ? void kept.push(message) : send(to, message);
    expect(await cluster.until(code(log.append([bytesOf("a")])))).toBe("LOG_APPEND_UNKNOWN");
    hub.send = send;
    expect(await cluster.until(code(log.append([bytesOf("b")])))).toBe("ok");
    for (const message of kept) hub.send(leader, message);
    await cluster.forMs(20);
    expect(await cluster.until(code(log.append([bytesOf("c")])), 1000)).toBe("ok");
    const reading = new Reading(log);
    await cluster.forMs(20);
    expect(reading.all).toEqual(["b", "c"]);
  });

  test("unanswered forwards are repeated at a limited rate, and those in flight never exceed what the leader may have to buffer", async () => {
    const settings = { forwardRetryBytesMax: 64 * 1024, forwardEarlyBytesMax: 1024 * 1024 };
    const cluster = await TestCluster.open({ engine, seed: 3, settings, core: { messageBytesMax: 64 * 1024 } });
    await cluster.untilLeader();
    const { log, hub } = cluster.node(cluster.follower());
    await cluster.until(log.append([bytesOf("a")]));
    let bytes = 0;
    const send = hub.send.bind(hub);
    hub.send = (to, message) => {
      if (message.type !== "forward" || message.rpc.kind !== "call" || message.rpc.body.kind === "seal")
        send(to, message);
      else for (const record of message.rpc.body.records) bytes += record.length;
    };
    const appends = Array.from({ length: 60 }, () => code(log.append([new Uint8Array(60_000)])));
    expect(bytes).toBeLessThanOrEqual(1024 * 1024 + 60_000);
    bytes = 0;
    await cluster.forMs(2000);
    expect(bytes).toBeGreaterThan(20 * 60_000);
    expect(bytes).toBeLessThanOrEqual(41 * 64 * 1024);
    hub.send = send;
    expect(new Set(await cluster.until(Promise.all(appends), 5000))).toEqual(new Set(["ok"]));
  });
});
