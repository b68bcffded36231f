/** Finds redis-server. It imports nothing of vitest, so that scripts can use it. */
import { execFileSync } from "node:child_process";
import { findProgram } from "@quipu/processes";

/** Whether the version that we follow is installed. */
export function hasRedis(): boolean {
  if (findProgram("redis-server") === undefined) return false;
  return execFileSync("redis-server", ["--version"], { encoding: "utf8" }).includes("v=7.0.");
}
