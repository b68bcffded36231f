/** Sends commands at a fixed rate, whatever the server does, so that a pause counts for every command that it delays. */
import { once } from "node:events";
import { connect } from "node:net";
import { setTimeout as pause } from "node:timers/promises";

export interface FixedRateRun {
  /** The duration of the work. */
  readonly seconds: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** Sends `perSecond` commands while `work` runs. Each must have an integer as its reply. */
export async function atFixedRate(
  port: number,
  perSecond: number,
  command: () => string,
  work: () => Promise<unknown>,
): Promise<FixedRateRun> {
  const socket = connect({ port, host: "127.0.0.1", noDelay: true }).setEncoding("latin1");
  await once(socket, "connect");
  const sentMs: number[] = [];
  const latencies: number[] = [];
  let refusal: string | undefined;
  socket.on("data", (text: string) => {
    const nowMs = performance.now();
    if (text.includes("-")) refusal ??= text.slice(text.indexOf("-")).slice(0, 200);
    for (let at = text.indexOf("\n"); at >= 0; at = text.indexOf("\n", at + 1)) {
      latencies.push(nowMs - (sentMs[latencies.length] as number));
    }
  });
  const startMs = performance.now();
  const timer = setInterval(() => {
    let text = "";
    // A command counts from when it was due, but the server is not to blame if this timer is late.
    for (const nowMs = performance.now(); sentMs.length < ((nowMs - startMs) * perSecond) / 1000; text += command()) {
      sentMs.push(Math.max(startMs + (sentMs.length * 1000) / perSecond, nowMs - 1));
    }
    socket.write(text, "latin1");
  }, 1);
  await work().finally(() => clearInterval(timer));
  const seconds = (performance.now() - startMs) / 1000;
  while (latencies.length < sentMs.length && !socket.destroyed) await pause(10);
  socket.destroy();
  if (refusal !== undefined) throw new Error(`the server answered: ${refusal}`);
  latencies.sort((left, right) => left - right);
  return { seconds, p99Ms: latencies[Math.floor(latencies.length * 0.99)] ?? NaN, maxMs: latencies.at(-1) ?? NaN };
}
