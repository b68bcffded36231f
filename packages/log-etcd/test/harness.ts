/** Creates engines on real etcd members. Each acts as a separate node. */
import { type Clock, SeededRandom } from "@quipu/core";
import { externalEngine, type Loglet, type LogletEngine } from "@quipu/log";
import { EtcdService } from "../src/mod.ts";
import { type EtcdOptions } from "../src/options.ts";

export const clock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  setTimer(delayMs, callback) {
    const timer = setTimeout(callback, delayMs);
    return () => clearTimeout(timer);
  },
  endOfTurn: (callback) => void setImmediate(callback),
};

export const record = (text: string): Uint8Array => new TextEncoder().encode(text);
export const textOf = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

let seeds = Math.floor(performance.timeOrigin) % 1_000_000_000;

export interface Node {
  readonly service: EtcdService;
  readonly engine: LogletEngine<Loglet>;
}

/** Creates a node. `prefix` keeps tests on one cluster apart. */
export function makeNode(options: Partial<EtcdOptions> & Pick<EtcdOptions, "endpoints">): Node {
  const service = new EtcdService({ clock, ...options });
  return { service, engine: externalEngine({ service, clock, random: new SeededRandom(seeds++) }) };
}

/** A request to etcd itself, as an operator would make it. */
export async function ask(
  endpoint: string,
  path: string,
  body: unknown,
  token?: string,
): Promise<Record<string, unknown>> {
  const headers: Record<string, string> = token === undefined ? {} : { authorization: token };
  const response = await fetch(`${endpoint}${path}`, { method: "POST", body: JSON.stringify(body), headers });
  const reply = (await response.json()) as Record<string, unknown>;
  if (!response.ok) throw new Error(`${path}: ${JSON.stringify(reply)}`);
  return reply;
}

export function encode(text: string): string {
  return Buffer.from(text).toString("base64");
}

export function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Overwrites a key until etcd, which must have a small quota, raises its alarm. */
export async function raiseAlarm(endpoint: string, key = "other"): Promise<void> {
  const value = Buffer.alloc(512 * 1024).toString("base64");
  try {
    for (;;) await ask(endpoint, "/v3/kv/put", { key: encode(key), value });
  } catch (error) {
    if (!String(error).includes("space exceeded")) throw error;
  }
}
