/** A request for each HTTP route, for the group `interfaces`. */
import { createHash } from "node:crypto";
import { plansOf } from "./clients/decisions.ts";

/** What a request may depend on. */
interface Given {
  /** New for each request. It is the default for the parameters of the path. */
  readonly id: string;
  /** Returns a usual number of items, or ten times as many. */
  readonly many: <Item>(usual: number, item: (at: number) => Item) => Item[];
  /** The answer to the request of `after`. */
  readonly earlier: Readonly<Record<string, unknown>>;
}

interface Route {
  /** The route that prepares each request. Its time does not count. */
  readonly after?: string;
  /** `ID` in a value stands for the `id` of the request. */
  readonly parameters?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: (given: Given) => unknown;
}

const plans = "/v1/plans/{prefix}";
const customer = `${plans}/customers/{customer}`;
const counter = "/v1/counters/{key}";
const api = { parameters: { prefix: "api:", customer: "c1" } };
const ofCustomer = { parameters: { customer: "api:{c1}" } };
const ownCustomer = { parameters: { customer: "api:{ID}" } };
const apiKey = "an-api-key-of-the-benchmark-0123456789";
const keyed = { parameters: { prefix: "api:", hash: createHash("sha256").update(apiKey).digest("hex") } };
const user = { after: "PUT /v1/users/{name}", parameters: { name: "shop" } };
const admitted = { ...api, after: `POST ${customer}:admit` };
const counted = { after: `POST ${counter}:add` };
const held = { after: "POST /v1/holds" };
const locked = { after: "POST /v1/locks" };
const ruled = { after: "PATCH /v1/key-rules/{key}" };
const total = (): unknown => ({ total: { tokens: 137 } });
const amounts = (delta: string, { many }: Given): unknown => many(10, (at) => ({ key: `n:${at}`, delta }));

/** By method, path and query. A list is read to its last page, and a stream up to its first bytes. */
export const routes: Readonly<Record<string, Route>> = {
  "GET /healthz": {},
  "GET /readyz": {},
  "GET /metrics": {},
  "GET /v1/cluster": {},
  [`POST ${counter}:add`]: { body: () => ({ delta: "1" }) },
  [`POST ${counter}:addWithin`]: { body: () => ({ delta: "1", max: "9" }) },
  [`POST ${counter}:throttle`]: { body: () => ({ count: "10", periodSeconds: "60" }) },
  [`POST ${counter}:grant`]: { body: () => ({ id: "payment", amount: "100" }) },
  [`POST ${counter}:revoke`]: { after: `POST ${counter}:grant`, body: () => ({ id: "payment" }) },
  [`POST ${counter}:expire`]: { ...counted, body: () => ({ expiresInMs: "60000" }) },
  [`POST ${counter}:persist`]: counted,
  [`POST ${counter}:rename`]: { ...counted, body: () => ({ to: "renamed" }) },
  [`PUT ${counter}`]: { body: () => ({ value: "1" }) },
  [`DELETE ${counter}`]: counted,
  [`GET ${counter}`]: counted,
  [`GET ${counter}/available`]: counted,
  [`GET ${counter}/curve`]: { parameters: { key: "n:1" } },
  "POST /v1/counters:read": { body: ({ many }) => ({ keys: many(100, (at) => `n:${at}`) }) },
  "GET /v1/counters?prefix=n:&limit=1000": {},
  "GET /v1/counters?contains=absent": {},
  "GET /v1/summary": {},
  "POST /v1/transactions": {
    body: ({ many }) => ({ operations: many(100, (at) => ({ type: "add", key: `n:${at}`, delta: "1" })) }),
  },
  "GET /v1/transactions": {},
  "GET /v1/holds": {},
  "POST /v1/holds": { body: (given) => ({ id: given.id, forMs: "10000", amounts: amounts("1", given) }) },
  "GET /v1/holds/{id}": held,
  "POST /v1/holds/{id}:grow": { ...held, body: (given) => ({ amounts: amounts("2", given) }) },
  "POST /v1/holds/{id}:extend": { ...held, body: () => ({ forMs: "11000" }) },
  "POST /v1/holds/{id}:settle": { ...held, body: () => ({}) },
  "POST /v1/holds/{id}:release": held,
  "GET /v1/locks": {},
  "POST /v1/locks": { body: ({ id }) => ({ name: id, forMs: "10000" }) },
  "POST /v1/locks/{name}:renew": { ...locked, body: ({ earlier }) => ({ token: earlier["token"], forMs: "11000" }) },
  "POST /v1/locks/{name}:unlock": { ...locked, body: ({ earlier }) => ({ token: earlier["token"] }) },
  "GET /v1/plans": {},
  [`GET ${plans}`]: api,
  [`PUT ${plans}?preview=true`]: { ...api, body: () => plansOf("known", 100) },
  [`PUT ${plans}`]: { parameters: { prefix: "other:" }, body: () => ({ ...plansOf("known"), prefix: "other:" }) },
  [`DELETE ${plans}`]: { after: `PUT ${plans}`, parameters: { prefix: "other:" } },
  [`GET ${customer}`]: api,
  [`PUT ${customer}`]: { ...api, body: () => ({ plan: "pro" }) },
  [`GET ${customer}/refusals`]: api,
  [`POST ${customer}:admit`]: {
    ...api,
    body: ({ id }) => ({ id, use: { requests: 1 }, estimate: { tokens: 200 }, per: { key: "k1" } }),
  },
  [`POST ${customer}/passes/{id}:report`]: { ...admitted, body: total },
  [`POST ${customer}/passes/{id}:finish`]: { ...admitted, body: total },
  [`POST ${customer}/passes/{id}:cancel`]: { ...admitted, body: () => ({}) },
  [`PUT ${plans}/keys/{hash}`]: { ...keyed, body: () => ({ customer: "c1" }) },
  [`GET ${plans}/keys`]: api,
  [`GET ${plans}/forward-auth?keyHeader=X-API-Key`]: {
    ...api,
    headers: { "x-api-key": apiKey },
    after: `PUT ${plans}/keys/{hash}`,
  },
  [`DELETE ${plans}/keys/{hash}`]: { ...keyed, after: `PUT ${plans}/keys/{hash}` },
  [`GET ${plans}/usage`]: api,
  [`GET ${plans}/usage?top=10`]: api,
  [`GET ${plans}/usage.csv`]: api,
  [`GET ${plans}/would-refuse`]: api,
  "GET /v1/customers/{customer}": ofCustomer,
  "PUT /v1/customers/{customer}/period": { ...ownCustomer, body: () => ({ every: "month", zone: "Europe/Berlin" }) },
  "POST /v1/customers/{customer}:newPeriod": {
    ...ownCustomer,
    after: "PUT /v1/customers/{customer}/period",
    body: ({ id }) => ({ id }),
  },
  "DELETE /v1/customers/{customer}": { ...ownCustomer, after: "PUT /v1/customers/{customer}/period" },
  "GET /v1/windows?prefix=api:monthly:&count=1000": {},
  "GET /v1/windows.csv?prefix=api:monthly:": {},
  "GET /v1/rules": {},
  "PUT /v1/rules": { body: ({ id, many }) => ({ rules: many(10, (at) => ({ prefix: `r${at}:`, max: id.slice(1) })) }) },
  "GET /v1/key-rules?limit=1000": {},
  "PATCH /v1/key-rules/{key}": { body: () => ({ max: "9" }) },
  "GET /v1/key-rules/{key}": ruled,
  "DELETE /v1/key-rules/{key}": ruled,
  "PUT /v1/users/{name}": { parameters: user.parameters, body: ({ many }) => ({ write: many(10, (at) => `n:${at}`) }) },
  "GET /v1/users": {},
  "GET /v1/usage": {},
  "PATCH /v1/users/{name}/limits": { ...user, body: () => ({ connections: 100 }) },
  "POST /v1/users/{name}:rotate": user,
  "POST /v1/users/{name}:kill": { ...user, body: () => ({ connections: true }) },
  "DELETE /v1/users/{name}": user,
  "GET /v1/overview": {},
  "GET /v1/overview/day": {},
  "GET /v1/events?prefix=n:": {},
};

/** The routes that have no row, with the reasons. */
export const unmeasured: Readonly<Record<string, string>> = {
  [`GET ${counter}/history`]: "It reads an archive. The group `history` measures that.",
  "POST /v1/cluster/requests":
    "It changes a cluster. The groups `moves`, `shard-steps` and `engine-switch` measure that.",
  "POST /v1/transactions/{id}:resolve": "It needs a transaction that is stuck between shards.",
};

/** Sends the requests of {@link routes} to one server. */
export class RouteClient {
  readonly #url: string;
  readonly #token: string;
  readonly #factor: number;
  #requests = 0;

  /** `factor` multiplies the items of each request. */
  constructor(url: string, token: string, factor: number) {
    this.#url = url;
    this.#token = token;
    this.#factor = factor;
  }

  /** Returns the routes of the server's OpenAPI document that have neither a request nor a reason. */
  async forgotten(): Promise<string[]> {
    const { paths } = (await this.#fetch("GET", "/openapi.json")) as { readonly paths: Record<string, object> };
    const known = new Set(Object.keys({ ...routes, ...unmeasured }).map((name) => name.split("?")[0]));
    return Object.entries(paths)
      .flatMap(([path, methods]) => Object.keys(methods).map((method) => `${method.toUpperCase()} ${path}`))
      .filter((name) => !known.has(name));
  }

  /** Returns the milliseconds of one request. Rejects unless it succeeds. */
  async time(name: string): Promise<number> {
    const id = `i${++this.#requests}`;
    const after = routes[name]?.after;
    const earlier = after === undefined ? {} : await this.#send(after, id, {});
    const startMs = performance.now();
    await this.#send(name, id, earlier);
    return performance.now() - startMs;
  }

  async #send(name: string, id: string, earlier: Given["earlier"]): Promise<Given["earlier"]> {
    const { parameters, headers, body } = routes[name] ?? {};
    const [method = "", pattern = ""] = name.split(" ");
    const valueOf = (_: string, parameter: string): string =>
      encodeURIComponent(parameters?.[parameter]?.replace("ID", id) ?? id);
    const path = pattern.replaceAll(/\{(\w+)\}/g, valueOf);
    const many: Given["many"] = (usual, item) => Array.from({ length: usual * this.#factor }, (_, at) => item(at));
    let answer = await this.#fetch(method, path, body?.({ id, many, earlier }), headers);
    while (typeof answer["cursor"] === "string" && answer["cursor"] !== "0")
      answer = await this.#fetch(method, `${path}${path.includes("?") ? "&" : "?"}cursor=${answer["cursor"]}`);
    return answer;
  }

  async #fetch(method: string, path: string, body?: unknown, own: Route["headers"] = {}): Promise<Given["earlier"]> {
    const headers = {
      ...own,
      authorization: `Bearer ${this.#token}`,
      "quipu-token": this.#token,
      ...(body !== undefined && { "content-type": "application/json" }),
    };
    const response = await fetch(this.#url + path, { method, headers, body: JSON.stringify(body) ?? null });
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
    const type = response.headers.get("content-type") ?? "";
    if (type.includes("json")) return (await response.json()) as Given["earlier"];
    if (type.includes("event-stream")) {
      const reader = response.body?.getReader();
      await reader?.read();
      await reader?.cancel();
    } else await response.arrayBuffer();
    return {};
  }
}
