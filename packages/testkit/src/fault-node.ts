/**
 * Runs `quipu start` with faults that its parent process switches on and off over the channel of node:child_process.
 * For tests only, as the program of a `ChildServer`. It answers each command with "done" when it has been carried out.
 */
import { writeFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { getHeapCodeStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { describeError, exitCodeOf } from "@quipu/platform/process/exit";
import { type Command, defaultLimits, eachKey, operationsOf } from "@quipu/state";
import { type SettingName, settingNames, settings } from "quipudb/config/settings";
import { runNode } from "quipudb/node/run-node";
import { z } from "zod";
import { FaultPorts } from "./fault-ports.ts";

/** Commands of the parent process. */
export type FaultCommand =
  | { readonly type: "disk"; readonly state: "good" | "full" | "failing" | "hung" }
  | { readonly type: "clock"; readonly offsetMs: number; readonly rate: number }
  /** Commands on this key throw while they are applied. */
  | { readonly type: "failpoint"; readonly key: string }
  /** Blocks the event loop for this long, like a long garbage collection. */
  | { readonly type: "block"; readonly ms: number }
  /** Collects all garbage, and writes the number of bytes that are still in use to this file. */
  | { readonly type: "measure"; readonly file: string };

const commandSchema: z.ZodType<FaultCommand> = z.discriminatedUnion("type", [
  z.object({ type: z.literal("disk"), state: z.enum(["good", "full", "failing", "hung"]) }),
  z.object({ type: z.literal("clock"), offsetMs: z.number(), rate: z.number().positive() }),
  z.object({ type: z.literal("failpoint"), key: z.string() }),
  z.object({ type: z.literal("block"), ms: z.number().nonnegative() }),
  z.object({ type: z.literal("measure"), file: z.string() }),
]);

function carryOut(ports: FaultPorts, command: FaultCommand): void {
  switch (command.type) {
    case "disk":
      ports.disk = command.state;
      return;
    case "clock":
      ports.clock.shift(command.offsetMs, command.rate);
      return;
    case "failpoint":
      poison = command.key;
      return;
    case "block":
      // Unlike a busy loop, this leaves the CPU to other processes.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, command.ms);
      return;
    case "measure":
      writeFileSync(command.file, JSON.stringify(liveBytes()));
      return;
  }
}

let collectGarbage: (() => void) | undefined;

/** The memory that a full garbage collection leaves. */
export interface LiveBytes {
  readonly objects: number;
  /** The machine code and bytecode in the heap. */
  readonly code: number;
  readonly buffers: number;
}

function liveBytes(): LiveBytes {
  setFlagsFromString("--expose-gc");
  collectGarbage ??= runInNewContext("gc") as () => void;
  // Buffers are freed in the background, and the second collection waits for that.
  collectGarbage();
  collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  const { code_and_metadata_size, bytecode_and_metadata_size } = getHeapCodeStatistics();
  const code = code_and_metadata_size + bytecode_and_metadata_size;
  return { objects: heapUsed - code, code, buffers: external };
}

/**
 * The key on which commands throw. A key from the environment applies from the start, and so also during the replay.
 */
let poison = process.env["FAILPOINT_KEY"];

function beforeApply(command: Command): void {
  if (poison === undefined) return;
  for (const operation of operationsOf(command)) {
    eachKey(operation, (_, key) => {
      if (Buffer.from(key).toString() === poison) throw new Error("the failpoint of a test");
    });
  }
}

// Servers have no such setting. It is part of the state machine, so all nodes of a cluster need the same value.
const holdRetentionMs = process.env["HOLD_RETENTION_MS"];
if (holdRetentionMs !== undefined) Object.assign(defaultLimits, { holdRetentionMs: Number(holdRetentionMs) });

const ports = Object.assign(new FaultPorts(), { beforeApply });
process.on("message", (message: unknown) => {
  carryOut(ports, commandSchema.parse(message));
  process.send?.("done");
});
function flagOf(name: SettingName): { readonly type: "string" | "boolean"; readonly multiple: boolean } {
  const { argument, isRepeatable } = settings[name];
  return { type: argument === undefined ? "boolean" : "string", multiple: isRepeatable === true };
}

try {
  // The arguments are those of the `quipu` command, which begin with "start".
  const options = Object.fromEntries(settingNames.map((name) => [name, flagOf(name)]));
  const { values } = parseArgs({ args: process.argv.slice(3), options });
  const flags = Object.entries(values).map(
    ([name, value]) => [name, Array.isArray(value) ? value.join(",") : value] as const,
  );
  await runNode(Object.fromEntries(flags), ports);
} catch (error) {
  process.stderr.write(`${describeError(error)}\n`);
  process.exitCode = exitCodeOf(error);
}
