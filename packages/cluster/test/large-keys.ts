import { CounterMachine } from "@quipu/state";
import { onTestFinished, vi } from "vitest";

/** Lets each key take this much memory until the test ends, so that a few keys fill a node. */
export function enlargeKeys(mebibytes: number): void {
  const spy = vi.spyOn(Object.getPrototypeOf(CounterMachine.prototype) as CounterMachine, "memoryBytes", "get");
  spy.mockImplementation(function (this: CounterMachine) {
    return mebibytes * 1024 ** 2 * this.databases.reduce((sum, { keys }) => sum + keys, 0);
  });
  onTestFinished(() => spy.mockRestore());
}
