/** The address at which other nodes reach this one, as far as it can tell by itself. */
import { networkInterfaces } from "node:os";
import { isLoopback } from "../config/loopback.ts";

/** Addresses of this machine, apart from those that only it reaches. IPv4 first. */
function ownHosts(): readonly string[] {
  const all = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  const outward = all.filter(({ internal, address }) => !internal && !address.startsWith("fe80:"));
  return outward.toSorted((left, right) => left.family.localeCompare(right.family)).map(({ address }) => address);
}

/** True for an address of this machine that other machines may reach. */
export function isOwnHost(host: string): boolean {
  return ownHosts().includes(host);
}

/** `bind`: where the node listens. `before`: the address that it had at its last start. */
export function guessHost(bind: string, before: string | undefined): string {
  if (bind !== "0.0.0.0" && bind !== "::") return bind;
  // Not an address of this machine: another node has seen it, or the operator has chosen it.
  const hosts = ownHosts();
  const isStale = before !== undefined && /^[\d.]+$|:/.test(before) && !isLoopback(before) && !hosts.includes(before);
  if (before !== undefined && !isStale) return before;
  return hosts[0] ?? "127.0.0.1";
}
