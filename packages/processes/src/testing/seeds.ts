/** The seeds of randomized tests. They are fixed, so that the same code always gets the same verdict. */
import { createHash } from "node:crypto";

/**
 * Returns a seed from 1 to 2^30 that depends only on `name` and on the variable `TEST_SEED`, which CI does not set. A
 * test that needs many seeds counts up from it.
 */
export function testSeed(name: string): number {
  return (
    (createHash("sha256")
      .update(`${process.env["TEST_SEED"] ?? ""} ${name}`)
      .digest()
      .readUInt32BE(0) >>>
      2) +
    1
  );
}
