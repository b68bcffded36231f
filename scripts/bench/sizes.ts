/** Memory per counter and per idempotency entry, restart time, and the longest slice of a checkpoint. */
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { TemporaryDirectory } from "@quipu/processes";
import { residentMegabytes } from "./process-usage.ts";

const pipelined = 10_000;
/** Opcode, database, count, delta, length of the key, key of 16 bytes (packages/state/src/record/opcodes.ts). */
const bytesPerLoggedAdd = 1 + 1 + 4 + 5 + 1 + 16;
/** 100 MB of log. The keys differ within a batch, so that no adds are combined. */
const suffixAdds = Math.ceil(100e6 / bytesPerLoggedAdd);

/** Sends `count` commands in pipelines, and waits for all replies. Throws if one is an error. */
export async function fill(
  port: number,
  count: number,
  command: (index: number) => string,
  linesPerReply = 1,
): Promise<void> {
  const socket: Socket = connect(port, "127.0.0.1");
  socket.setEncoding("latin1");
  await once(socket, "connect");
  let lines = 0;
  let error: string | undefined;
  let wake: (() => void) | undefined;
  socket.on("data", (text: string) => {
    for (let at = text.indexOf("\n"); at !== -1; at = text.indexOf("\n", at + 1)) lines += 1;
    if (text.startsWith("-")) error ??= text.slice(0, 200);
    wake?.();
  });
  for (let sent = 0; sent < count;) {
    const until = Math.min(sent + pipelined, count);
    let text = "";
    for (; sent < until; sent++) text += command(sent);
    socket.write(text, "latin1");
    while (lines < sent * linesPerReply && error === undefined)
      await new Promise<void>((resolve) => {
        wake = resolve;
      });
    if (error !== undefined) throw new Error(`the server answered: ${error}`);
  }
  socket.destroy();
}

export const sixteenByteKey = (index: number): string => `c:${String(index).padStart(14, "0")}`;

export interface SizeReport {
  readonly emptyMegabytes: number;
  readonly millionCountersMegabytes: number;
  readonly bytesPerIdempotencyEntry: number;
  readonly restartSeconds: number;
  readonly logSuffixMegabytes: number;
  readonly checkpoint: string;
}

export async function measureSizes(): Promise<SizeReport> {
  const first = new TemporaryDirectory("bench");
  let server = await start(first);
  const emptyMegabytes = await settledMegabytes(server);
  await fill(server.respPort, 1_000_000, (index) => `INCR ${sixteenByteKey(index)}\r\n`);
  const millionCountersMegabytes = await settledMegabytes(server);
  const checkpoint = await checkpointFigures(server);
  const entries = 500_000;
  await fill(server.respPort, entries, (index) => `Q.ONCE ${sixteenByteKey(index)} INCR ${sixteenByteKey(0)}\r\n`);
  const withEntries = await settledMegabytes(server);
  await server.stop("SIGKILL");
  first.remove();

  // A checkpoint of 1,000,000 counters, then 100 MB of log above it, with checkpoints only once an hour.
  const directory = new TemporaryDirectory("bench");
  server = await start(directory);
  await fill(server.respPort, 1_000_000, (index) => `INCR ${sixteenByteKey(index)}\r\n`);
  await server.stop("SIGTERM");
  server = await start(directory, { QUIPU_CHECKPOINT_SECONDS: "3600" });
  await fill(server.respPort, suffixAdds, (index) => `INCR ${sixteenByteKey((index * 7_919) % 400_000)}\r\n`);
  await server.stop("SIGKILL");
  const startMs = performance.now();
  server = await start(directory);
  const restartSeconds = (performance.now() - startMs) / 1000;
  await server.stop("SIGTERM");
  directory.remove();
  return {
    emptyMegabytes,
    millionCountersMegabytes,
    bytesPerIdempotencyEntry: ((withEntries - millionCountersMegabytes) * 1e6) / entries,
    restartSeconds,
    logSuffixMegabytes: (suffixAdds * bytesPerLoggedAdd) / 1e6,
    checkpoint,
  };
}

function start(
  directory: TemporaryDirectory,
  environment: Readonly<Record<string, string>> = {},
): Promise<ChildServer> {
  const extraArguments = ["--log-level", "warn"];
  return ChildServer.start({ dataDirectory: directory.path, extraArguments, environment, startTimeoutMs: 60_000 });
}

/** Memory after a checkpoint and the following garbage collections. */
async function settledMegabytes(server: ChildServer): Promise<number> {
  await new Promise((resolve) => setTimeout(resolve, 8_000));
  return residentMegabytes(server.pid ?? 0);
}

async function checkpointFigures(server: ChildServer): Promise<string> {
  return (await (await fetch(`${server.httpUrl}/metrics`)).text())
    .split("\n")
    .filter((line) => line.startsWith("quipu_checkpoint"))
    .join("; ");
}
