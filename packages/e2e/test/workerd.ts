/** Bundles programs for the browser platform, and runs Workers in workerd. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { freePort } from "@quipu/platform/process/free-port";
import { TemporaryDirectory } from "@quipu/processes";
import { build } from "esbuild";
import { expect, onTestFinished, vi } from "vitest";

const require = createRequire(import.meta.url);
const { default: workerd } = require("workerd") as { readonly default: string };

/** Matches the use of a module or a global of Node.js. */
export const needOfNode: RegExp = /"node:|\bBuffer[.(]|\bprocess\.\w/;

/** Fails if the program needs a module of Node.js. */
export async function bundleForBrowsers(source: string, resolveDir: string = import.meta.dirname): Promise<string> {
  const { outputFiles } = await build({
    stdin: { contents: source, loader: "ts", resolveDir },
    bundle: true,
    format: "esm",
    platform: "browser",
    target: "es2023",
    conditions: ["@quipu/source"],
    external: ["cloudflare:workers"],
    // Comments may mention Node.js.
    minifyWhitespace: true,
    write: false,
    logLevel: "silent",
  });
  return outputFiles.map(({ text }) => text).join("");
}

/** The part of `wrangler.json` that workerd needs. */
export interface WorkerSettings {
  readonly compatibility_date: string;
  readonly compatibility_flags: readonly string[];
  readonly vars: Readonly<Record<string, string>>;
}

export interface Worker {
  readonly url: string;
  /** What the Worker and the runtime have printed. */
  log(): string;
}

/** Starts a Worker for the rest of the test. It can reach only this machine. */
export async function startWorker(source: string, settings: WorkerSettings): Promise<Worker> {
  const directory = new TemporaryDirectory("workerd");
  const port = await freePort();
  const bindings = Object.entries(settings.vars).map(([name, text]) => `(name = "${name}", text = "${text}")`);
  writeFileSync(path.join(directory.path, "worker.js"), await bundleForBrowsers(source));
  writeFileSync(
    path.join(directory.path, "config.capnp"),
    `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [
        (name = "main", worker = (
          modules = [(name = "worker.js", esModule = embed "worker.js")],
          compatibilityDate = "${settings.compatibility_date}",
          compatibilityFlags = ${JSON.stringify(settings.compatibility_flags)},
          bindings = [${bindings.join()}],
        )),
        (name = "internet", network = (allow = ["local"])),
      ],
      sockets = [(name = "http", address = "127.0.0.1:${port}", http = (), service = "main")],
    );`,
  );
  const child = spawn(workerd, ["serve", "--verbose", "--control-fd=1", "config.capnp"], { cwd: directory.path });
  const exit = once(child, "exit");
  let log = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (bytes: Buffer) => (log += String(bytes)));
  onTestFinished(async () => {
    child.kill("SIGKILL");
    await exit;
    directory.remove();
  });
  await vi.waitFor(() => expect(log).toContain('"listen"'), { timeout: 30_000 });
  return { url: `http://127.0.0.1:${port}`, log: () => log };
}
