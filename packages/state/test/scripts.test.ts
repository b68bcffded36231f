/** Scripts in the state machine: what is replicated, and the hash that names them. */
import { createHash } from "node:crypto";
import { expect, test } from "vitest";
import { hashText } from "@quipu/tables/scripts/script-store";
import { sha1 } from "../src/scripts/sha1.ts";

test("SHA-1 is that of Node.js, for every length around a block", () => {
  for (let length = 0; length <= 200; length++) {
    const message = Uint8Array.from({ length }, (_, at) => (at * 37 + length) & 0xff);
    expect(hashText(sha1(message)), `${length} bytes`).toBe(createHash("sha1").update(message).digest("hex"));
  }
});
