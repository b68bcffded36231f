/** The HTTP server for tests, without a port: requests are injected. */
import { QuipuError } from "@quipu/core";
import type { CounterDoor } from "@quipu/shard";
import type { HttpApplication } from "../src/http/application.ts";
import { createHttpApplication } from "../src/http/http-door.ts";
import { silentLog } from "../src/log.ts";
import { Metrics } from "../src/metrics.ts";
import type { NodeStatus } from "../src/node-status.ts";
import type { RespDoor } from "../src/resp/door.ts";
import { Users } from "../src/users/users.ts";

export interface HttpReply {
  readonly status: number;
  /** Undefined if there is none. */
  readonly body: Readonly<Record<string, unknown>> | undefined;
  readonly headers: Readonly<Record<string, unknown>>;
}

export interface TestApplication {
  readonly application: HttpApplication;
  send(method: string, url: string, body?: unknown, headers?: Readonly<Record<string, string>>): Promise<HttpReply>;
}

/** The caller must close the application. */
export async function testApplication(
  replica: CounterDoor,
  status: () => NodeStatus = () => ({}) as NodeStatus,
  resp?: Pick<RespDoor, "accept">,
  more: Partial<Parameters<typeof createHttpApplication>[0]> = {},
): Promise<TestApplication> {
  const application = await createHttpApplication({
    replica,
    resp,
    users: new Users([]),
    status,
    metrics: new Metrics(),
    operate: () => Promise.reject(new QuipuError("INVALID_ARGUMENT", "not asked here")),
    transactions: () => undefined,
    backup: () => undefined,
    log: silentLog,
    ...more,
  });
  return {
    application,
    async send(method, url, body, headers = {}) {
      const payload = body === undefined ? {} : { payload: body as object };
      const response = await application.inject({ method: method as "GET", url, headers, ...payload });
      const text = response.body;
      return {
        status: response.statusCode,
        body: text === "" ? undefined : (JSON.parse(text) as Record<string, unknown>),
        headers: response.headers,
      };
    },
  };
}
