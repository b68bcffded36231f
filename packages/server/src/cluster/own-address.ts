/** Guesses the address at which other nodes can reach this one. */
import { networkInterfaces } from "node:os";
import { isLoopback } from "@quipu/core";

/** Returns this machine's addresses, except loopback and IPv6 link-local ones. IPv4 addresses come first. */
function ownHosts(): readonly string[] {
  const all = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  const outward = all.filter(({ internal, address }) => !internal && !address.startsWith("fe80:"));
  return outward.toSorted((left, right) => left.family.localeCompare(right.family)).map(({ address }) => address);
}

/** True for an address of this machine that other machines may reach. */
export function isOwnHost(host: string): boolean {
  return ownHosts().includes(host);
}

/**
 * Returns the host to advertise. `bind` is the address that the node listens on, and `before` the host that it had at
 * its last start.
 */
export function guessHost(bind: string, before: string | undefined): string {
  if (bind !== "0.0.0.0" && bind !== "::") return bind;
  // Keep the previous host, which another node has seen or the operator has chosen, unless it is an IP address that
  // this machine no longer has.
  const hosts = ownHosts();
  const isStale = before !== undefined && /^[\d.]+$|:/.test(before) && !isLoopback(before) && !hosts.includes(before);
  if (before !== undefined && !isStale) return before;
  return hosts[0] ?? "127.0.0.1";
}
