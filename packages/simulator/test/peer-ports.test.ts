import { SeededRandom } from "@quipu/core";
import { expect, test } from "vitest";
import { addressOf, nameOf, PeerPorts } from "../src/cluster/peer-ports.ts";
import { type ProcessIncarnation, Scheduler } from "../src/scheduler.ts";

/** Returns what node 1 learns about its link to node 2, which runs for 20 ms between pauses of `pauseUs`. */
function reachabilityWith(pauseUs: number): readonly boolean[] {
  const scheduler = new Scheduler(new SeededRandom(1));
  const nothing = (): void => undefined;
  const ports = new PeerPorts(scheduler, {
    port: () => ({ listen: nothing, send: nothing, peers: () => [] }),
    ...{ controlDelaysUs: () => [], isCutBetween: () => false, roundTripUs: () => 0 },
  });
  const open = (node: number, other: number, onReachable: (name: string, isReachable: boolean) => void) => {
    const incarnation: ProcessIncarnation = { alive: true };
    const [self, peers] = [{ name: nameOf(node), cluster: 1, node }, new Map([[nameOf(other), addressOf(other)]])];
    const options = { self, listen: addressOf(node), peers, onControl: nothing, onReachable };
    ports.open({ node, incarnation, beforeSend: nothing }, options);
    return incarnation;
  };
  const changes: boolean[] = [];
  open(1, 2, (_, isReachable) => changes.push(isReachable));
  const starved = open(2, 1, nothing);
  for (let atUs = 100_000; atUs < 10_000_000; atUs += pauseUs + 20_000) {
    scheduler.schedule(atUs, undefined, () => scheduler.pause(starved));
    scheduler.schedule(atUs + pauseUs, undefined, () => scheduler.resume(starved));
  }
  while (scheduler.nowUs < 6_000_000) scheduler.step();
  return changes;
}

test("a starved process stays reachable, because it sends heartbeats between its pauses", () => {
  expect(reachabilityWith(480_000)).toEqual([true]);
});

test("a process is unreachable during a long pause, and reachable again after it", () => {
  expect(reachabilityWith(5_000_000)).toEqual([true, false, true]);
});
