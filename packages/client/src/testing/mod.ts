/**
 * For tests of servers that the SDK uses: a proxy that loses connections, and a workload whose result must be exact.
 */
export { addMany, checkExact, type Expected } from "./exactness.ts";
export { FaultyProxy } from "./faulty-proxy.ts";
export { VirtualClock } from "./virtual-clock.ts";
export { webClock } from "../fetch/web-clock.ts";
