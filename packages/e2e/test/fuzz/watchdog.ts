/**
 * Ends the process if a request never returns to the event loop, and prints where it is. Only another thread can notice
 * that.
 */
import { Worker } from "node:worker_threads";

/** Far more than any request takes, also on a busy machine. */
const silenceMsMax = 30_000;

const watching = `
const { writeSync } = require("node:fs");
const { Session } = require("node:inspector");
const { parentPort } = require("node:worker_threads");
let timer;
parentPort.on("message", (what) => {
  clearTimeout(timer);
  timer = setTimeout(() => {
    const session = new Session();
    session.connectToMainThread();
    session.on("Debugger.paused", ({ params }) => {
      const stack = params.callFrames.slice(0, 8).map(({ functionName }) => functionName).join(", ");
      writeSync(1, "FAILED: " + what + " does not end, in " + stack + "\\n");
      process.kill(process.pid, "SIGKILL");
    });
    session.post("Debugger.enable");
    session.post("Debugger.pause");
  }, ${silenceMsMax});
});`;

/** `doing`: describes the present work, for the message. */
export function startWatchdog(doing: () => string): void {
  const worker = new Worker(watching, { eval: true, execArgv: [] });
  worker.unref();
  setInterval(() => worker.postMessage(doing()), 200).unref();
}
