/** The end of a replica's service: it answers what is in progress before it is closed. */
import type { Clock } from "@quipu/core";
import type { Replica } from "./replica.ts";

/** Without a quorum, an orderly stop would wait for ever. */
const drainMsMax = 5_000;
/** No other node has what a node that is alone would leave unwritten. This is longer than a full queue takes on a slow disk. */
const drainAloneMsMax = 15_000;

/** Resolves when everything that was submitted is answered, or took too long. */
export async function drainInTime(
  replica: Pick<Replica, "drain">,
  clock: Pick<Clock, "setTimer">,
  isAlone: boolean | undefined,
): Promise<void> {
  let cancel = (): void => undefined;
  const timeoutMs = isAlone === true ? drainAloneMsMax : drainMsMax;
  const patience = new Promise<void>((resolve) => (cancel = clock.setTimer(timeoutMs, resolve)));
  await Promise.race([replica.drain(), patience]);
  cancel(); // Otherwise, the timer would keep the process from ending.
}
