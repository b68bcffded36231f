/** Creates services and engines on a real server. Each acts as a separate node. */
import { randomInt } from "node:crypto";
import { type Clock, lsn, type QuipuError, SeededRandom } from "@quipu/core";
import { externalEngine, type ExternalService, type Loglet, type LogletEngine } from "@quipu/log";
import pg from "pg";
import { type PostgresqlServer, PostgresqlService } from "../src/mod.ts";
import { type PostgresqlOptions } from "../src/options.ts";

export const clock: Clock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  setTimer(delayMs, callback) {
    const timer = setTimeout(callback, delayMs);
    return () => clearTimeout(timer);
  },
  endOfTurn: (callback) => void setImmediate(callback),
};

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Everything in the log. */
export async function textsOf(log: Loglet): Promise<readonly string[]> {
  const { tail } = await log.tail();
  const found: string[] = [];
  if (tail === 1) return found;
  return await new Promise((resolve) => {
    const subscription = log.read(lsn(1), (delivery) => {
      if (delivery.type !== "records") return;
      found.push(...delivery.records.map((record) => new TextDecoder().decode(record)));
      if (found.length < tail - 1) return;
      subscription.close();
      resolve(found);
    });
  });
}

/** Runs one statement as a separate client. */
export async function ask(endpoint: string, text: string): Promise<readonly Record<string, unknown>[]> {
  const client = new pg.Client(endpoint);
  await client.connect();
  try {
    return (await client.query<Record<string, unknown>>(text)).rows;
  } finally {
    await client.end();
  }
}

let schemas = 0;

/** Returns the name of a new, empty schema. */
export function newSchema(): string {
  return `test-${schemas++}`;
}

export interface Node {
  readonly service: ExternalService;
  readonly engine: LogletEngine<Loglet>;
}

/** `endpoints` are URLs with a user, a port and a database. `server` applies to all of them. */
export type NodeOptions = Partial<PostgresqlOptions> & {
  readonly endpoints: readonly string[];
  readonly server?: Partial<PostgresqlServer>;
};

export function makeNode(
  { endpoints, server, ...options }: NodeOptions,
  onDamage: (error: QuipuError) => void = () => undefined,
): Node {
  const servers = endpoints.map((endpoint): PostgresqlServer => {
    const { hostname: host, port, username: user, pathname } = new URL(endpoint);
    return { host, port: Number(port), user, database: pathname.slice(1), sslMode: "disable", ...server };
  });
  const service = new PostgresqlService({ clock, servers, ...options });
  const random = new SeededRandom(randomInt(2 ** 40));
  return { service, engine: externalEngine({ service, clock, random, onDamage }) };
}
