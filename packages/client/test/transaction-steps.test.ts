/** A transaction's callback has to return its steps. */
import { expect, onTestFinished, test, vi } from "vitest";
import { checkSteps } from "../src/transaction.ts";

test("an async callback leaves no unhandled rejection in an application that has replaced the global Promise", async () => {
  const steps = Promise.resolve([]);
  const handled = vi.spyOn(steps, "then");
  vi.stubGlobal("Promise", class extends Promise<unknown> {});
  onTestFinished(() => void vi.unstubAllGlobals());
  expect(() => checkSteps(steps)).toThrow("cannot be async");
  await vi.waitFor(() => expect(handled).toHaveBeenCalledWith(expect.any(Function), expect.any(Function)));
  for (const other of [undefined, null, 5]) expect(() => checkSteps(other)).toThrow("array of steps");
});
