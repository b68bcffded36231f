/** Finds the programs that package the Helm chart, those that check it, the workflows and Python files, and the proxies. */
import { homedir } from "node:os";
import path from "node:path";
import { findProgram } from "@quipu/platform/process/server-process";
import { missing } from "./etcd.ts";

export type Tool = "helm" | "actionlint" | "shellcheck" | "ruff" | "nginx" | "caddy" | "traefik";

/** The path of a tool. The version that scripts/install-peers.sh has installed comes before one in PATH. */
export function toolPath(tool: Tool): string {
  const cached = path.join(process.env["XDG_CACHE_HOME"] || path.join(homedir(), ".cache"), "quipu/tools/bin", tool);
  return findProgram(cached) ?? findProgram(tool) ?? findProgram(`/usr/sbin/${tool}`) ?? cached;
}

/** Undefined if the tools are installed, otherwise a message. Throws under CI, where they are required. */
export function toolsMissing(...tools: readonly Tool[]): string | undefined {
  return missing(tools.join(" or "), tools.map(toolPath));
}
