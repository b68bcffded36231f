/** Finds redis-server. It imports nothing of vitest, so that scripts can use it. */
import { execFileSync } from "node:child_process";
import { findProgram } from "@quipu/processes";

/**
 * Returns true if Redis 7.0, the version that Quipu follows, is installed.
 * @throws Error in CI if it is not, so that no comparison is skipped there.
 */
export function hasRedis(): boolean {
  const program = findProgram("redis-server");
  const found = program === undefined ? "none" : execFileSync(program, ["--version"], { encoding: "utf8" }).trim();
  if (found.includes("v=7.0.")) return true;
  if (!process.env["CI"]) return false;
  throw new Error(`CI compares Quipu with redis-server 7.0, but found ${found}. Put that version first in PATH.`);
}
