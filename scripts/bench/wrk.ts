/** Sends HTTP requests with wrk, which takes much less of the machine than a client in Node.js. */
import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { TemporaryDirectory } from "@quipu/processes";

export interface WrkRun {
  readonly count: number;
  readonly perSecond: number;
}

/** `request` is the body of a Lua function that returns each request. Rejects unless all of them succeed. */
export async function runWrk(url: string, request: string, connections: number, seconds: number): Promise<WrkRun> {
  const directory = new TemporaryDirectory("bench");
  try {
    const script = path.join(directory.path, "requests.lua");
    writeFileSync(script, `request = function() ${request} end`);
    const words = ["-t1", `-c${connections}`, `-d${Math.ceil(seconds)}s`, "--timeout", "30s", "-s", script, url];
    const { stdout } = await promisify(execFile)("wrk", words);
    const count = Number(/(\d+) requests in/.exec(stdout)?.[1]);
    if (!(count > 0) || /Non-2xx|Socket errors/.test(stdout)) throw new Error(`requests have failed:\n${stdout}`);
    return { count, perSecond: Number(/Requests\/sec:\s+([\d.]+)/.exec(stdout)?.[1]) };
  } finally {
    directory.remove();
  }
}
