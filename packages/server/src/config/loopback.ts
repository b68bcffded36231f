/**
 * True for addresses that only this machine can reach. Of host names, only `localhost` counts, because others can
 * resolve to any address.
 */
export function isLoopback(address: string): boolean {
  return address === "localhost" || address === "::1" || /^127\.\d{1,3}\.\d{1,3}\.\d{1,3}$/.test(address);
}
