/** Reads the systemd units in deploy/. */
import { readFileSync } from "node:fs";
import path from "node:path";

export const units: readonly string[] = ["quipu.service", "quipu@.service"];

export function unitPath(name: string): string {
  return path.resolve(import.meta.dirname, "../../../deploy/systemd", name);
}

/** Returns the value of a directive that the file has once, or "" if it has none. */
export function directiveOf(name: string, directive: string): string {
  return new RegExp(`^${directive}=(.*)$`, "m").exec(readFileSync(unitPath(name), "utf8"))?.[1] ?? "";
}
