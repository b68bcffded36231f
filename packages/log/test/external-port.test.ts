/**
 * Runs the conformance suite of the datastore port on the simulated service, which must behave like the real
 * ones.
 */
import { externalServiceConformance } from "../src/testing/mod.ts";
import { TestService } from "./external-harness.ts";

externalServiceConformance("model", async () => {
  const test = new TestService({});
  return { open: async () => test.cluster.connect(), close: async () => undefined, isSilentWhenClosed: true };
});
