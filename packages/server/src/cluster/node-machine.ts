/** Gives the control plane the real machine: its sockets, its addresses, and the load of this process. */
import { networkInterfaces } from "node:os";
import type { MachinePort, ProcessUsage } from "@quipu/cluster";
import { invariant } from "@quipu/core";
import { PeerTransport } from "@quipu/platform/peers/peer-transport";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { memoryBytesOf, type RuntimeOptions } from "../runtime/runtime-start.ts";

/** The half-life of the moving average of processor usage. */
const halfLifeMs = 10_000;
const mebibyte = 1024 * 1024;

export function nodeMachine({ configuration, ports, log }: RuntimeOptions): MachinePort {
  // Created at the first sample, so that the work of the start does not count as load.
  let meter: UsageMeter | undefined;
  return {
    openLinks: (options, stored) => {
      const { secrets = stored === undefined ? undefined : { values: [stored] }, tls } = configuration.cluster ?? {};
      invariant(secrets !== undefined, "a node without a secret opens a peer port");
      return PeerTransport.start({ ...options, secrets, tls, clock: ports.clock, random: new CryptoRandom(), log });
    },
    ownHosts,
    measure: () => (meter ??= new UsageMeter()).measure(memoryBytesOf(configuration)),
    cpuMs: () => {
      const { user, system } = process.cpuUsage();
      return (user + system) / 1000;
    },
  };
}

/** Returns this machine's addresses, except loopback and IPv6 link-local ones. IPv4 addresses come first. */
function ownHosts(): readonly string[] {
  const all = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  const outward = all.filter(({ internal, address }) => !internal && !address.startsWith("fe80:"));
  return outward.toSorted((left, right) => left.family.localeCompare(right.family)).map(({ address }) => address);
}

class UsageMeter {
  #last = performance.eventLoopUtilization();
  #lastMs = performance.now();
  #busyShare = 0;

  /** Samples the utilization of the event loop. */
  measure(memoryBytesMax: number): ProcessUsage {
    const now = performance.eventLoopUtilization();
    const nowMs = performance.now();
    const { utilization } = performance.eventLoopUtilization(now, this.#last);
    const kept = 0.5 ** ((nowMs - this.#lastMs) / halfLifeMs);
    this.#busyShare = kept * this.#busyShare + (1 - kept) * utilization;
    this.#last = now;
    this.#lastMs = nowMs;
    return {
      busyPercent: Math.round(100 * this.#busyShare),
      memoryMebibytes: Math.round(process.memoryUsage.rss() / mebibyte),
      memoryMebibytesMax: Math.round(memoryBytesMax / mebibyte),
    };
  }
}
