/**
 * `/openapi.json` is true: each of its operations is called on a real node, with a request that the document allows,
 * and the reply is what the document says. An operation without an example here fails the test.
 */
import path from "node:path";
import { readFileSync } from "node:fs";
import { silentLog } from "@quipu/platform/process/log";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Ajv2020 } from "ajv/dist/2020.js";
import { commonFailureCodes, failureCodes } from "quipudb-client";
import { afterAll, beforeAll, expect, test } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import { openNode, type QuipuServer } from "../src/node/node.ts";
import { commandTable } from "../src/resp/commands/command-table.ts";

interface Content {
  readonly content?: Readonly<Record<string, { readonly schema: object }>>;
}

interface Operation {
  readonly operationId: string;
  readonly parameters?: readonly {
    readonly name: string;
    readonly in: string;
    readonly required?: boolean;
    readonly schema: object;
  }[];
  readonly requestBody?: Content;
  readonly responses: Readonly<Record<string, Content>>;
}

interface Example {
  readonly path?: Readonly<Record<string, string>>;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: unknown;
  /** Default: 200. */
  readonly status?: number;
}

const key = { path: { key: "visits/Köln" } };
const customer = { path: { customer: "use:{acme}" } };
const plans = { path: { prefix: "ai:" } };
const planned = { path: { prefix: "ai:", customer: "Köln/1" } };
const adminSecret = "the-secret-of-the-first-user";
const apiKey = { path: { prefix: "ai:", hash: "ab".repeat(32) } };
/** Any header that the request has can name the customer. */
const ofProxy = { ...plans, query: { trustedCustomerHeader: "User-Agent" }, headers: { "quipu-token": adminSecret } };
const pass = (id: string) => ({ path: { ...planned.path, id } });
const limits = {
  requests: { meter: "requests", rate: "2/day" },
  // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
  monthly: { meter: "tokens", included: 100, then: "credit", every: "period" },
  trial: { meter: "tokens", max: "1", enforce: false },
};
const once = { "idempotency-key": "k", "if-match": "*" };

/** In the order in which they are called. The last ones of each operation are refused. */
const examples: Readonly<Record<string, readonly Example[]>> = {
  health: [{}],
  ready: [{}],
  addToCounter: [
    { ...key, body: { delta: "9223372036854775807" } },
    { ...key, body: { delta: "1" }, status: 409 },
    { ...key, body: { delta: 1 }, status: 400 },
  ],
  getCounter: [
    key,
    { path: { key: "absent" }, status: 404 },
    { ...key, headers: { "if-none-match": "*" }, status: 304 },
  ],
  // Its answers are in history.test.ts: this node has no archive.
  getCounterHistory: [
    { ...key, status: 404 },
    { ...key, query: { limit: "0" }, status: 400 },
  ],
  getDay: [{}, { query: { after: "-1" }, status: 400 }],
  getCounterCurve: [key, { ...key, query: { after: "1" } }, { path: { key: "absent" }, status: 404 }],
  getCounterAmounts: [key, { path: { key: "absent" }, status: 404 }],
  // Its answers have no end: see http-page.slow.test.ts.
  watchOverview: [{ query: { only: "all" }, status: 400 }],
  // Its answers have no end: see http-events.slow.test.ts.
  watchCounters: [{ query: { key: "a", prefix: "b" }, status: 400 }],
  setCounter: [
    { ...key, headers: once, body: { value: "5", expiresInMs: "60000" } },
    { ...key, headers: { "if-none-match": "*" }, body: { value: "5" }, status: 412 },
  ],
  addWithin: [
    { ...key, body: { delta: "5", max: "7", saturate: true } },
    { ...key, body: {}, status: 400 },
  ],
  throttle: [
    { path: { key: "user/7" }, body: { count: "1", periodSeconds: "60" } },
    { path: { key: "user/7" }, headers: { "idempotency-key": "u" }, body: { count: "1", periodSeconds: "60" } },
    { path: { key: "user/7" }, body: { count: "0", periodSeconds: "60" }, status: 400 },
  ],
  setKeyRule: [
    { ...key, body: { min: "0", max: null } },
    { ...key, body: { max: "soon" }, status: 400 },
  ],
  getKeyRule: [key, { path: { key: "absent" }, status: 404 }],
  listKeyRules: [{ query: { prefix: "visits" } }],
  deleteKeyRule: [{ path: { key: "absent" } }],
  expireCounter: [
    { ...key, body: { expiresInMs: "90000", onlyIf: "later" } },
    { ...key, body: {}, status: 400 },
  ],
  persistCounter: [key],
  summarizeCounters: [{}],
  listCounters: [{}, { query: { prefix: "visits", limit: "1" } }, { query: { limit: "0" }, status: 400 }],
  readCounters: [{ body: { keys: ["visits/Köln", "absent"] } }, { body: { keys: [] }, status: 400 }],
  runTransaction: [
    {
      headers: { "idempotency-key": "t" },
      body: {
        conditions: [{ type: "atLeast", key: "visits/Köln", value: "1" }],
        operations: [
          { type: "add", key: "visits/Köln", delta: "1" },
          { type: "command", words: ["MGET", "visits/Köln", "absent"] },
        ],
      },
    },
    { body: { conditions: [{ type: "exists", key: "absent" }], operations: [{ type: "get", key: "a" }] }, status: 412 },
  ],
  hold: [
    {
      body: { id: "cart/1", forMs: "60000", amounts: [{ key: "visits/Köln", delta: "-1" }], owner: "web", upTo: true },
    },
    { body: { id: "cart/2", forMs: "60000", amounts: [{ key: "visits/Köln", delta: "-100" }] }, status: 409 },
    { body: { id: "cart/2", forMs: "60000", amounts: [] }, status: 400 },
  ],
  listHolds: [{ query: { key: "visits/Köln", owner: "web", olderThanMs: "0", limit: "10" } }],
  getHold: [{ path: { id: "cart/1" } }, { path: { id: "absent" }, status: 404 }],
  grantCredit: [
    { path: { key: "credit" }, body: { id: "p", amount: "5" } },
    { path: { key: "credit" }, body: { id: "q", amount: "0" }, status: 400 },
  ],
  revokeGrant: [
    { path: { key: "credit" }, body: { id: "p", chargeback: true } },
    { path: { key: "credit" }, body: {}, status: 400 },
  ],
  growHold: [
    { path: { id: "cart/1" }, body: { amounts: [{ key: "visits/Köln", delta: "-2" }] } },
    { path: { id: "cart/1" }, body: { amounts: [{ key: "visits/Köln", delta: "-100" }] }, status: 409 },
  ],
  extendHold: [
    { path: { id: "cart/1" }, body: { forMs: "90000" } },
    { path: { id: "absent" }, body: { forMs: "90000" }, status: 404 },
  ],
  settleHold: [
    {
      path: { id: "cart/1" },
      headers: { "idempotency-key": "s" },
      body: { amounts: [{ key: "visits/Köln", delta: "0" }] },
    },
    { path: { id: "cart/1" }, body: {}, status: 409 },
  ],
  releaseHold: [{ path: { id: "cart/1" }, headers: { "idempotency-key": "r" }, status: 409 }],
  lock: [
    { headers: { "idempotency-key": "l" }, body: { name: "job/7", forMs: "60000", owner: "web", delayMs: "0" } },
    { body: { name: "job/7", forMs: "60000", waitMs: "1", permits: 2 } },
    { body: { name: "job/7", forMs: "0" }, status: 400 },
  ],
  listLocks: [{ query: { match: "job*", owner: "web", limit: "10" } }],
  renewLock: [
    { path: { name: "job/7" }, body: { token: "1", forMs: "60000" } },
    { path: { name: "job/7" }, body: { token: "9", forMs: "60000" }, status: 409 },
  ],
  unlock: [{ path: { name: "job/7" }, body: { token: "1" } }],
  renameCounter: [
    { ...key, body: { to: "new" } },
    { ...key, body: { to: "new" }, status: 404 },
  ],
  putRules: [
    { body: { rules: [{ prefix: "use:", every: "quarter", keep: "4" }] } },
    { body: { rules: [{ prefix: "api:", max: "9", every: "day", zone: "Europe/Berlin" }], dryRun: true } },
    { body: { rules: [{ prefix: "new", max: "0" }] }, status: 409 },
    { body: { rules: [{ prefix: "api:", min: "x" }] }, status: 400 },
  ],
  listRules: [{ query: { prefix: "api:" } }],
  applyPlans: [
    { ...plans, body: { default: "free", plans: { free: limits } } },
    { ...plans, body: { default: "gold", plans: { free: limits } }, status: 400 },
  ],
  getPlans: [plans, { path: { prefix: "absent:" }, status: 404 }],
  listPlans: [{}],
  setCustomerPlan: [
    { ...planned, body: { plan: "free" } },
    { ...planned, body: { plan: "gold" }, status: 404 },
  ],
  admit: [
    { ...planned, body: { id: "a", use: { requests: 1 }, estimate: { tokens: "50" }, forMs: 90_000 } },
    { ...planned, headers: { "idempotency-key": "b" }, body: { use: { requests: 1 } } },
    { ...planned, body: { use: { requests: 1 } }, status: 429 },
    { ...planned, body: { use: { tokens: 101 } }, status: 402 },
  ],
  reportPass: [
    { ...pass("a"), body: { total: { tokens: 10 }, estimate: { tokens: 500 } } },
    { ...pass("absent"), body: {}, status: 404 },
  ],
  finishPass: [{ ...pass("a"), body: { total: { tokens: 20 } } }],
  cancelPass: [{ ...pass("b"), body: {} }],
  getCustomerPlan: [planned],
  addApiKey: [
    { ...apiKey, body: { customer: "proxied" } },
    { ...apiKey, body: { customer: "other" }, status: 412 },
  ],
  listApiKeys: [plans],
  forwardAuth: [
    ofProxy,
    { ...ofProxy, query: { keyHeader: "X-API-Key" }, status: 401 },
    ofProxy,
    { ...ofProxy, status: 429 },
    { ...ofProxy, query: {}, status: 500 },
  ],
  removeApiKey: [apiKey],
  listRefusals: [planned],
  listPlanUsage: [
    { ...plans, query: { top: "10" } },
    { ...plans, query: { period: "soon" }, status: 400 },
  ],
  downloadPlanUsage: [plans],
  listWouldRefuse: [plans],
  deletePlans: [{ path: { prefix: "absent:" } }, { ...plans, status: 400 }],
  setPeriod: [
    { ...customer, body: { every: "month", zone: "Europe/Berlin", from: "2027-01-17T09:30" } },
    { ...customer, body: { every: "month", zone: "Nowhere" }, status: 400 },
  ],
  startNewPeriod: [{ ...customer, body: { id: "upgrade" } }],
  getCustomer: [customer, { path: { customer: "acme" }, status: 400 }],
  listWindows: [{ query: { key: "use:{acme}" } }, { query: { after: "soon" }, status: 400 }],
  downloadWindows: [{ query: { prefix: "use:" } }, { query: { key: "a", prefix: "b" }, status: 400 }],
  eraseCustomer: [{ ...customer, headers: { "idempotency-key": "e" } }],
  deleteCounter: [{ path: { key: "new" }, headers: { "idempotency-key": "d" } }],
  cluster: [{}],
  changeCluster: [{ body: { type: "transfer", to: "absent" }, status: 400 }],
  listTransactions: [{}],
  resolveTransaction: [{ path: { id: "1-1-1-1" }, status: 404 }],
  putUser: [
    { path: { name: "shop" }, body: { write: ["stock:"] } },
    { path: { name: "admin" }, body: {}, status: 400 },
  ],
  listUsers: [{}],
  renewUser: [{ path: { name: "shop" } }, { path: { name: "absent" }, status: 404 }],
  limitUser: [
    { path: { name: "shop" }, body: { keys: 10, locks: null } },
    { path: { name: "absent" }, body: {}, status: 404 },
  ],
  measureUsers: [{}],
  endUserWork: [{ path: { name: "shop" }, body: { sessions: true, holds: true } }],
  removeUser: [{ path: { name: "shop" }, status: 204 }],
};

let node: QuipuServer;
let origin: string;

beforeAll(async () => {
  const ports = { "resp-port": 0, "http-port": 0, "cluster-port": 0, "log-level": "silent" };
  node = await openNode({
    configuration: loadConfiguration({
      flags: { data: temporaryDirectory(), shards: 2, ...ports },
      environment: { QUIPU_ADMIN_SECRET: adminSecret },
    }),
    log: silentLog,
    onFatal: (error) => {
      throw error;
    },
  });
  origin = `http://127.0.0.1:${node.endpoints.http.port}`;
});
afterAll(() => node.close());

const authorization = `Bearer ${adminSecret}`;

test("docs/reference/interfaces.md names every request, every command of Quipu and every method of the SDK", async () => {
  const page = readFileSync(path.resolve(import.meta.dirname, "../../../docs/reference/interfaces.md"), "utf8");
  const response = await fetch(`${origin}/openapi.json`, { headers: { authorization } });
  const { paths } = (await response.json()) as { readonly paths: Record<string, object> };
  const requests = Object.entries(paths).flatMap(([url, methods]) =>
    Object.keys(methods).map((method) => `\`${method.toUpperCase()} ${url}\``),
  );
  // commands.md is generated from the table, and names Redis' own commands.
  const commands = [...commandTable.entries()]
    .filter(({ group }) => group === "quipu")
    .map(({ name }) => `\`${name.toUpperCase()}\``);
  const methods = Object.keys(failureCodes).map((name) => `.${name}(`);
  expect([...requests, ...commands, ...methods].filter((name) => !page.includes(name))).toEqual([]);
});

test("the SDK's README has the error codes of each method", () => {
  const readme = readFileSync(path.resolve(import.meta.dirname, "../../client/README.md"), "utf8");
  const listed = new Map(
    [...readme.matchAll(/^\| (all|`\w+`(?:, `\w+`)*) \| ((?:`[A-Z_]+` ?)+)\|$/gm)].flatMap(
      ([, names = "", codes = ""]) =>
        names.split(", ").map((name) => [name.replaceAll("`", ""), codes.match(/[A-Z_]+/g)] as const),
    ),
  );
  const expected = Object.entries({ all: commonFailureCodes, ...failureCodes }).filter(([, codes]) => codes.length > 0);
  expect(Object.fromEntries(listed)).toEqual(Object.fromEntries(expected));
});

test("each operation accepts what the document allows, and replies what it says", async () => {
  const response = await fetch(`${origin}/openapi.json`, { headers: { authorization } });
  const document = (await response.json()) as { readonly paths: Record<string, Record<string, Operation>> };
  const ajv = new Ajv2020({ strict: false, allErrors: true });
  ajv.addSchema(document, "document");
  const check = (schema: object, value: unknown, what: string): void => {
    const text = JSON.stringify(schema).replaceAll('"#/', '"document#/');
    const validate = ajv.compile(JSON.parse(text) as object);
    expect(validate(value) ? [] : validate.errors, `${what}: ${JSON.stringify(value)}`).toEqual([]);
  };
  const operations = new Map(
    Object.entries(document.paths).flatMap(([path, methods]) =>
      Object.entries(methods).map(([method, each]) => [each.operationId, { path, method, ...each }] as const),
    ),
  );
  expect([...operations.keys()].toSorted()).toEqual(Object.keys(examples).toSorted());

  for (const [id, each] of Object.entries(examples).flatMap(([id, all]) => all.map((each) => [id, each] as const))) {
    const operation = operations.get(id);
    if (operation === undefined) throw new Error(`no operation ${id}`);
    const { status = 200, body, query = {}, headers = {} } = each;
    const what = `${id} ${status}`;
    const parameters = { path: each.path ?? {}, query, header: headers };
    for (const [place, values] of Object.entries(parameters)) {
      const known = (operation.parameters ?? []).filter((parameter) => parameter.in === place);
      expect(
        known.map(({ name }) => name),
        what,
      ).toEqual(expect.arrayContaining(Object.keys(values)));
      for (const { name, required, schema } of known) {
        const value = (values as Readonly<Record<string, string>>)[name];
        if (required === true) expect(value, `${what}: ${name}`).toBeDefined();
        if (value === undefined || status === 400) continue;
        const { type } = schema as { readonly type?: string };
        check(schema, type === "integer" ? Number(value) : value, `${what}: ${name}`);
      }
    }
    const requestSchema = operation.requestBody?.content?.["application/json"]?.schema;
    expect(requestSchema === undefined, what).toBe(body === undefined);
    if (requestSchema !== undefined && status !== 400) check(requestSchema, body, what);

    const url = operation.path.replaceAll(/\{(\w+)\}/g, (_, name: string) =>
      encodeURIComponent(each.path?.[name] ?? ""),
    );
    const reply = await fetch(`${origin}${url}?${new URLSearchParams(query).toString()}`, {
      method: operation.method.toUpperCase(),
      headers: { authorization, ...headers, ...(body === undefined ? {} : { "content-type": "application/json" }) },
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    });
    const text = await reply.text();
    expect([what, reply.status, text]).toEqual([what, status, text]);
    const described = operation.responses[status] ?? operation.responses[`${String(status)[0]}XX`];
    expect(described, `${what} is not described`).toBeDefined();
    const type = reply.headers.get("content-type")?.split(";")[0];
    expect(Object.keys(described?.content ?? {}), what).toEqual(type === undefined ? [] : [type]);
    if (type !== undefined)
      check(described?.content?.[type]?.schema ?? {}, type === "text/csv" ? text : JSON.parse(text), what);
  }
});
