/** The thread that runs the jobs of a state store: see threaded-store.ts. */
import { getPriority, setPriority } from "node:os";
import { MessageChannel, type MessagePort, parentPort, workerData } from "node:worker_threads";
import { DiskError, QuipuError } from "@quipu/core";
import { runJob } from "@quipu/store/jobs";
import { NodeDisk } from "./node-disk.ts";
import type { JobFailure, JobReply, JobRequest } from "./threaded-store.ts";

/** On a core that it shares with the event loop, this thread then gets a quarter of the time: enough for checkpoints. */
const niceness = 5;
try {
  // Only Linux has a priority for each thread.
  if (process.platform === "linux") setPriority(Math.min(19, getPriority() + niceness));
} catch {
  // A sandbox may forbid it.
}

const port = parentPort as MessagePort;
const running = new Map<number, AbortController>();
/** A buffer that is sent to a closed port is freed at once. The garbage collector would let 64 MiB of them pile up. */
const nowhere = new MessageChannel().port1;
nowhere.close();

function failureOf(error: unknown): JobFailure {
  if (error instanceof DiskError) return { type: "disk", code: error.code, path: error.path, message: error.message };
  return error instanceof QuipuError
    ? { type: "expected", code: error.code, message: error.message }
    : { type: "bug", error };
}

port.on("message", ({ id, job }: JobRequest) => {
  if (job === undefined) return running.get(id)?.abort();
  const abort = new AbortController();
  running.set(id, abort);
  const reply = (message: JobReply): void => {
    running.delete(id);
    if (job.type === "write" && job.from instanceof Uint8Array) nowhere.postMessage(undefined, [job.from.buffer]);
    port.postMessage(message, []);
  };
  // A disk remembers the names that it has opened, so each job has its own.
  runJob(new NodeDisk(workerData as string), job, abort.signal).then(
    (file) => reply({ id, file }),
    (error: unknown) => reply({ id, failure: failureOf(error) }),
  );
});
