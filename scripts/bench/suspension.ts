/** Suspends servers, so that they take no processor time from the ones that are measured. */
import type { Peer } from "./peers/services.ts";

const suspended = new Set<Peer>();
// A suspended node would not notice that this process has ended.
process.once("exit", () => suspended.forEach(resume));

export function suspend(peer: Peer): void {
  suspended.add(peer);
  for (const pid of peer.pids()) process.kill(pid, "SIGSTOP");
}

export function resume(peer: Peer): void {
  suspended.delete(peer);
  for (const pid of peer.pids()) process.kill(pid, "SIGCONT");
}
