/** Gives a node of a test cluster a wall clock that is wrong. */
import type { Clock } from "@quipu/core";
import type { TestCluster } from "@quipu/simulator/testing";

/** Returns the clock of a node whose wall clock differs from the cluster's by `errorMs`. */
export function wrongClock({ clock }: TestCluster, errorMs: () => number): Clock {
  return {
    monotonicMs: () => clock.monotonicMs(),
    wallMs: () => clock.wallMs() + errorMs(),
    setTimer: (delayMs, callback) => clock.setTimer(delayMs, callback),
    endOfTurn: (callback) => clock.endOfTurn(callback),
  };
}
