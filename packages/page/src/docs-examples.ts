/**
 * The examples of `/docs`. Each can be pasted alone, in any order and more than once. It creates what it needs, and
 * touches only names that begin with `docs-example`.
 */

export interface ExampleRoute {
  readonly method: string;
  readonly path: string;
  readonly takesIdempotencyKey: boolean;
}

export interface ExampleOptions {
  /** The server's address. */
  readonly origin: string;
  readonly needsToken: boolean;
  /** Differs on each load of the page, so that ids and idempotency keys are new. */
  readonly nonce: string;
}

interface Request {
  /** The operation ids of the requests that prepare this one. */
  readonly after?: readonly string[];
  readonly query?: string;
  readonly body?: object;
  readonly headers?: readonly string[];
}

const scope = "docs-example";
/** The SHA-256 of `scope`, which is also the API key of the examples. */
const keyHash = "fcd3fcf3893605287a54c62e3923958dc854f3bad53754cff331cfd69510ecf5";
/** Stands for the fencing token in a body. The shell has it in a variable. */
const fence = `'"$FENCE"'`;
/** The steps whose reply has a field that later steps need, and the shell variable that takes it. */
const handovers: Readonly<Record<string, { readonly variable: string; readonly field: string }>> = {
  lock: { variable: "FENCE", field: "token" },
  admit: { variable: "PASS", field: "id" },
};
const streams: ReadonlySet<string> = new Set(["watchOverview", "watchCounters"]);

/** Returns the request for each operation id. All requests of one example have the same `key` and `id`. */
function requestsOf(key: string, id: string): Readonly<Record<string, Request>> {
  const ofCounter = { after: ["setCounter"] };
  const ofCustomer = { after: ["putRules"] };
  const ofHold = { after: ["setCounter", "hold"] };
  const ofKeyRule = { after: ["setKeyRule"] };
  const ofUser = { after: ["putUser"] };
  const inScope = { query: `prefix=${scope}:` };
  const taking = (delta: string): object => ({ amounts: [{ key, delta }] });
  const ofPlans = { after: ["applyPlans"] };
  const ofPass = { after: ["applyPlans", "admit"] };
  const ofApiKey = { after: ["applyPlans", "addApiKey"] };
  const ofUsage = { after: ["applyPlans", "admit", "finishPass"] };
  const limits = {
    requests: { meter: "requests", rate: "600/minute" },
    monthly: { meter: "tokens", included: 50_000_000, every: "month" },
  };
  return {
    applyPlans: { body: { default: "pro", plans: { pro: limits } } },
    ...{ getPlans: ofPlans, listPlans: ofPlans, getCustomerPlan: ofPlans, listRefusals: ofPlans },
    ...{ listPlanUsage: ofUsage, downloadPlanUsage: ofUsage, listWouldRefuse: ofPlans },
    deletePlans: {},
    setCustomerPlan: { ...ofPlans, body: { plan: "pro" } },
    admit: { ...ofPlans, body: { use: { requests: 1 }, estimate: { tokens: 4_000 } } },
    reportPass: { ...ofPass, body: { total: { tokens: 600 } } },
    finishPass: { ...ofPass, body: { total: { tokens: 1_200 } } },
    cancelPass: ofPass,
    addApiKey: { ...ofPlans, body: { customer: "forwardAuth" } },
    ...{ listApiKeys: ofApiKey, removeApiKey: ofApiKey },
    forwardAuth: {
      ...ofApiKey,
      query: "keyHeader=X-API-Key",
      headers: ["Quipu-Token: ${QUIPU_TOKEN:-any}", `X-API-Key: ${scope}`],
    },
    setCounter: { body: { value: "100" } },
    ...{ getCounter: ofCounter, deleteCounter: ofCounter, getCounterAmounts: ofCounter },
    ...{ persistCounter: ofCounter, getCounterCurve: ofCounter },
    addToCounter: { body: { delta: "5" } },
    addWithin: { body: { delta: "1", max: "100", expiresInMs: "60000" } },
    expireCounter: { ...ofCounter, body: { expiresInMs: "60000" } },
    renameCounter: { ...ofCounter, body: { to: `${key}:new` } },
    throttle: { body: { count: "100", periodSeconds: "60" } },
    readCounters: { ...ofCounter, body: { keys: [key] } },
    ...{ listCounters: inScope, summarizeCounters: inScope, watchCounters: inScope },
    grantCredit: { body: { id, amount: "500" } },
    revokeGrant: { after: ["grantCredit"], body: { id } },
    putRules: { body: { rules: [{ prefix: `${scope}:use:`, max: "1000", every: "month", keep: "2" }] } },
    ...{ getCustomer: { after: ["putRules", "setPeriod"] }, eraseCustomer: { after: ["putRules", "setPeriod"] } },
    setPeriod: { ...ofCustomer, body: { every: "month", zone: "Europe/Berlin" } },
    startNewPeriod: { after: ["putRules", "setPeriod"], body: { id } },
    ...{ listWindows: inScope, downloadWindows: inScope },
    hold: { ...ofCounter, body: { id, forMs: "600000", ...taking("-5") } },
    settleHold: { ...ofHold, body: taking("-3") },
    growHold: { ...ofHold, body: taking("-8") },
    extendHold: { ...ofHold, body: { forMs: "900000" } },
    ...{ releaseHold: ofHold, getHold: ofHold, listHolds: {} },
    lock: { body: { name: id, forMs: "30000", shared: true } },
    renewLock: { after: ["lock"], body: { token: fence, forMs: "30000" } },
    unlock: { after: ["lock"], body: { token: fence } },
    listLocks: {},
    runTransaction: {
      body: { operations: [-1, 1].map((delta, at) => ({ type: "add", key: `${key}:${at}`, delta: String(delta) })) },
    },
    setKeyRule: { body: { max: "500" } },
    ...{ getKeyRule: ofKeyRule, deleteKeyRule: ofKeyRule, listRules: inScope, listKeyRules: inScope },
    putUser: { body: { read: [`${scope}:`] } },
    ...{ removeUser: ofUser, renewUser: ofUser, listUsers: {}, measureUsers: {} },
    limitUser: { ...ofUser, body: { connections: 10 } },
    endUserWork: { ...ofUser, body: { connections: true } },
    ...{ health: {}, ready: {}, cluster: {}, listTransactions: {}, watchOverview: {}, getDay: {} },
  };
}

/** The routes that have no example, and why. */
export const withoutExample: Readonly<Record<string, string>> = {
  changeCluster: "It changes the cluster. Use quipu cluster, which sends these requests.",
  resolveTransaction: "It needs a transaction that is stuck. Use quipu transactions.",
  getCounterHistory: "It needs an archive. Try quipu history on a server that has one.",
};

/** Returns the lines for a shell that try one route, or undefined if it has no example on this server. */
export function exampleOf(
  operationId: string,
  routes: ReadonlyMap<string, ExampleRoute>,
  { origin, needsToken, nonce }: ExampleOptions,
): string | undefined {
  const key = `${scope}:${operationId}`;
  const id = `${key}:${nonce}`;
  const requests = requestsOf(key, id);
  const example = requests[operationId];
  if (example === undefined || (!needsToken && /Users?(?:Work)?$/.test(operationId))) return undefined;
  const lineOf = (step: string): string => {
    const [{ method, path, takesIdempotencyKey }, { query, body, headers }] = [
      routes.get(step) as ExampleRoute,
      requests[step] ?? {},
    ];
    const isOfPlans = path.startsWith("/v1/plans");
    const names = {
      key,
      hash: keyHash,
      id: isOfPlans ? `'"$PASS"'` : id,
      prefix: `${scope}:${step === "deletePlans" ? "former" : "plans"}:`,
      name: path.startsWith("/v1/users") ? scope : id,
      customer: isOfPlans ? operationId : `${scope}:use:%7B${operationId}%7D`,
    };
    const url = origin + path.replace(/\{(\w+)\}/g, (_, name: keyof typeof names) => names[name]);
    // A retry does not bring back a lock or a pass that has ended. So one that prepares is taken anew, without a key.
    const gives = step === operationId ? undefined : handovers[step];
    const [attempt = step] = (requests[step]?.after ?? [])
      .flatMap((each) => handovers[each] ?? [])
      .map(({ variable }) => `$${variable}`);
    const command = [
      `curl -sS${method === "GET" ? "" : ` -X ${method}`} '${url}${query === undefined ? "" : `?${query}`}'`,
      ...(streams.has(step) ? ["-N --max-time 2"] : []),
      ...(headers ?? (needsToken ? ["Authorization: Bearer $QUIPU_TOKEN"] : [])).map((header) => `-H "${header}"`),
      ...(takesIdempotencyKey && gives === undefined ? [`-H "Idempotency-Key: ${id}:${attempt}"`] : []),
      ...(body === undefined
        ? []
        : [
            `-H 'Content-Type: application/json' -d '${JSON.stringify(body).replace(JSON.stringify(fence), `"${fence}"`)}'`,
          ]),
    ].join(" \\\n  ");
    return gives === undefined ? command : `${gives.variable}=$(${command} | sed 's/.*"${gives.field}":"//; s/".*//')`;
  };
  return [...(example.after ?? []), operationId].map(lineOf).join("\n");
}
