/** A server with an administrator, for tests of users and of what they may see. */
import { type Log, silentLog } from "@quipu/platform/process/log";
import { TemporaryDirectory } from "@quipu/processes";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { Redis } from "ioredis";
import { expect } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import { openNode } from "../src/node/node.ts";

export const adminSecret = "the-secret-of-the-first-user";

export interface SecuredServer {
  stop(): Promise<void>;
  readonly respPort: number;
  readonly httpPort: number;
  /** Status and document of an HTTP request. */
  ask(token: string | undefined, method: string, path: string, body?: unknown): Promise<readonly [number, unknown]>;
  add(name: string, rights: object): Promise<string>;
  /** A Redis connection that has logged in. */
  client(token: string, name?: string): Promise<Client>;
}

/** The reply to a command; an error as its text, with `-` in front. */
export type Client = (...words: readonly string[]) => Promise<unknown>;

export async function openSecured(
  flags: Readonly<Record<string, unknown>> = {},
  log: Log = silentLog,
): Promise<SecuredServer> {
  const ports = { "resp-port": 0, "http-port": 0, "cluster-port": 0, "log-level": "silent" };
  const directory = new TemporaryDirectory("users");
  const environment = { QUIPU_ADMIN_SECRET: adminSecret };
  const node = await openNode({
    configuration: loadConfiguration({
      flags: { data: directory.path, ...ports, "allow-flush": true, ...flags },
      environment,
    }),
    log,
    onFatal: (error) => {
      throw error;
    },
  });
  let isOpen = true;
  const stop = async (): Promise<void> => {
    if (isOpen) await node.close();
    isOpen = false;
    directory.remove();
  };
  afterTest(stop);
  const { resp, http } = node.endpoints;
  const ask: SecuredServer["ask"] = async (token, method, path, body) => {
    const response = await fetch(`http://127.0.0.1:${http.port}${path}`, {
      method,
      headers: {
        ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
        ...(body === undefined ? {} : { "content-type": "application/json" }),
      },
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    });
    const text = await response.text();
    return [response.status, text.startsWith("{") ? JSON.parse(text) : text];
  };
  return {
    stop,
    respPort: resp.port,
    httpPort: http.port,
    ask,
    async add(name, rights) {
      const [status, answer] = await ask(adminSecret, "PUT", `/v1/users/${name}`, rights);
      expect(status).toBe(200);
      return (answer as { readonly token: string }).token;
    },
    client(token, name = "default") {
      const redis = new Redis({ port: resp.port, username: name, password: token, enableReadyCheck: false });
      afterTest(() => redis.disconnect());
      const client: Client = (command = "", ...words) =>
        redis.call(command, ...words).catch((error: Error) => `-${error.message}`);
      return Promise.resolve(client);
    },
  };
}
