/** Lets a replica answer its requests in progress before it is closed. */
import type { Clock } from "@quipu/core";
import type { Replica } from "./replica.ts";

/** The timeout of a drain. Without a quorum, an orderly stop would wait for ever. */
const drainMsMax = 5_000;
/**
 * The timeout on a single-node cluster, where no other node has the unwritten commands. Longer than a full queue takes
 * on a slow disk.
 */
const drainAloneMsMax = 15_000;

/** Resolves when everything that was submitted is answered, or after the timeout. */
export async function drainInTime(
  replica: Pick<Replica, "drain">,
  clock: Pick<Clock, "setTimer">,
  isAlone: boolean | undefined,
): Promise<void> {
  let cancel = (): void => undefined;
  const timeoutMs = isAlone === true ? drainAloneMsMax : drainMsMax;
  const timeout = new Promise<void>((resolve) => (cancel = clock.setTimer(timeoutMs, resolve)));
  await Promise.race([replica.drain(), timeout]);
  cancel(); // Otherwise, the timer would keep the process from ending.
}
