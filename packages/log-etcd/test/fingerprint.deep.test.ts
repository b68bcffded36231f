/** The fingerprint tells the original data from a copy. */
import { etcdMissing, startEtcd } from "@quipu/processes";
import { expect, onTestFinished, test } from "vitest";
import { makeNode } from "./harness.ts";

test.skipIf(etcdMissing() !== undefined)("the fingerprint survives a restart, and differs elsewhere", async () => {
  const [original, other] = await Promise.all([startEtcd(), startEtcd()]);
  onTestFinished(async () => void (await Promise.all([original.stop(), other.stop()])));
  const fingerprintOf = async (endpoints: readonly string[], prefix: string): Promise<string> => {
    const { service } = makeNode({ endpoints, prefix });
    onTestFinished(() => service.close());
    return await service.fingerprint();
  };
  const fingerprint = await fingerprintOf(original.endpoints, "/a/");
  // The same keys with the same revisions, as in a restored snapshot.
  expect(await fingerprintOf(other.endpoints, "/a/")).not.toBe(fingerprint);
  expect(await fingerprintOf(original.endpoints, "/b/")).not.toBe(fingerprint);
  await original.kill(0);
  await original.restart(0);
  expect(await fingerprintOf(original.endpoints, "/a/")).toBe(fingerprint);
});
