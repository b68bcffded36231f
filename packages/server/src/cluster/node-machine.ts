/** Gives the control plane the real machine: its sockets, its addresses, and the load of this process. */
import { networkInterfaces, totalmem } from "node:os";
import { performance } from "node:perf_hooks";
import type { MachinePort, ProcessUsage } from "@quipu/cluster";
import { invariant } from "@quipu/core";
import { PeerTransport } from "@quipu/platform/peers/peer-transport";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import type { RuntimeOptions } from "../runtime/runtime-start.ts";

/** The half-life of the moving average of processor usage. */
const halfLifeMs = 10_000;
const mebibyte = 1024 * 1024;

export function nodeMachine({ configuration, ports, log }: RuntimeOptions): MachinePort {
  // Created at the first sample, so that the work of the start does not count as load.
  let meter: UsageMeter | undefined;
  return {
    openLinks: (options) => {
      invariant(configuration.cluster !== undefined, "a node without cluster settings opens a peer port");
      const { secret, tls } = configuration.cluster;
      return PeerTransport.start({ ...options, secret, tls, clock: ports.clock, random: new CryptoRandom(), log });
    },
    ownHosts,
    measure: () => (meter ??= new UsageMeter()).measure(),
  };
}

/** Returns this machine's addresses, except loopback and IPv6 link-local ones. IPv4 addresses come first. */
function ownHosts(): readonly string[] {
  const all = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  const outward = all.filter(({ internal, address }) => !internal && !address.startsWith("fe80:"));
  return outward.toSorted((left, right) => left.family.localeCompare(right.family)).map(({ address }) => address);
}

class UsageMeter {
  readonly #memoryBytesMax = Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY);
  #last = performance.eventLoopUtilization();
  #lastMs = performance.now();
  #busyShare = 0;

  /** Samples the utilization of the event loop. */
  measure(): ProcessUsage {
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
      memoryMebibytesMax: Math.round(this.#memoryBytesMax / mebibyte),
    };
  }
}
