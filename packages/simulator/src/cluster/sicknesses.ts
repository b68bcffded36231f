/** Makes hosts sick: they keep running, but their disk, their process or their network is slow or hangs. */
import { type Random, unreachable } from "@quipu/core";
import type { Scheduler } from "../scheduler.ts";
import type { ClusterHost } from "./host.ts";
import type { SimulatedNetwork } from "./network.ts";
import type { ClusterService } from "./service.ts";
import type { SicknessName } from "./swarm.ts";

export interface SicknessesOptions {
  readonly random: Random;
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly service: ClusterService | undefined;
  readonly hosts: readonly ClusterHost[];
}

/** Draws a sickness for five or six runs in eighteen: a hung disk twice as often, since it may hit a majority. */
export function drawSickness(random: Random, isInDatastore: boolean): SicknessName | "none" {
  const names: SicknessName[] = ["hung disk", "hung disk", "starved process", "bad link", "slow disk"];
  if (isInDatastore) names.push("lost datastore");
  return names[random.below(18)] ?? "none";
}

/** Makes a host sick, also in its later processes. Returns a function that heals it. */
export function inflict(name: SicknessName, host: ClusterHost, options: SicknessesOptions): () => void {
  const { random, network, service, hosts } = options;
  host.met(name);
  switch (name) {
    case "hung disk":
    case "slow disk":
      host.slowDisk(name === "hung disk" ? Infinity : 150_000 + random.below(150_000));
      return () => host.slowDisk(0);
    case "starved process":
      return starve(host, options);
    case "bad link": {
      const out = hosts.filter((other) => other !== host).map(({ node }) => [host.node, node] as const);
      const back = out.map(([from, to]) => [to, from] as const);
      const links = [out, back, [...out, ...back]][random.below(3)] ?? out;
      network.setSlow(links, 150_000 + random.below(150_000));
      return () => network.setSlow(links, 0);
    }
    case "lost datastore":
      service?.cutOff.add(host.node);
      return () => void service?.cutOff.delete(host.node);
    default:
      return unreachable(name);
  }
}

/** Lets a process run for about a tenth of the time. */
function starve(host: ClusterHost, { random, scheduler }: SicknessesOptions): () => void {
  const runUs = 20_000 + random.below(60_000);
  let cancel = (): void => undefined;
  const pause = (): void => {
    host.pause();
    cancel = scheduler.schedule(8 * runUs + random.below(2 * runUs), undefined, () => {
      host.resume();
      cancel = scheduler.schedule(runUs, undefined, pause);
    });
  };
  pause();
  return () => {
    cancel();
    host.resume();
  };
}
