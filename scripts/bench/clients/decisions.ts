/**
 * Clients that decide under a plan with five limits: two rates for each API key, a quota from first use, an allowance with
 * credit, and a daily quota or, for jobs, a limit on those that run. Each request has an id that makes a retry safe, and
 * each answer says what is left.
 */
import { connect, type Plans, type PlansFile } from "quipudb-client";
import { fill } from "../fill.ts";
import { quipuAddress } from "../peers/quipu-cluster.ts";

export interface DecisionClient {
  /** Admits a request whose amounts are known. */
  readonly decide: (customer: number) => Promise<void>;
  /** Admits a job with an estimate, and finishes it. */
  readonly runJob: (customer: number) => Promise<void>;
  /** Returns the tokens that all customers have been billed for. */
  billed(): Promise<number>;
  close(): Promise<unknown>;
}

export const estimate = 200;
export const tokensUsed = 137;
/** The rates are usual ones. The sizes refuse nobody, not even the hottest customer. */
export const sizes = { requestsPerMinute: 600, tokensPerMinute: 400_000, plenty: 1e12, running: 1_000 } as const;
export const sessionMs = 5 * 3_600_000;

/** Each kind of call has its own plans, under these prefixes. */
const prefixes = { known: "api:", jobs: "job:", shared: "all:" } as const;

type Kind = keyof typeof prefixes;

export function plansOf(kind: Kind, included: number = sizes.plenty): PlansFile {
  const { requestsPerMinute, tokensPerMinute, plenty, running } = sizes;
  const pro = {
    requests: { meter: "requests", per: "key", rate: `${requestsPerMinute}/minute`, burst: plenty },
    tokens: { meter: "tokens", per: "key", rate: `${tokensPerMinute}/minute`, burst: plenty },
    session: { meter: "tokens", max: plenty, every: "5h", from: "first-use" },
    // oxlint-disable-next-line unicorn/no-thenable -- It is the name of a field in a plans file.
    monthly: { meter: "tokens", included, then: "credit", every: "period" },
    ...(kind === "known"
      ? { daily: { meter: "tokens", max: plenty, every: "day" } }
      : { running: { concurrent: running } }),
  } as const;
  const shared = kind === "shared" ? { provider: { meter: "tokens", rate: "50000000/minute", burst: plenty } } : {};
  return { prefix: prefixes[kind], default: "free", plans: { free: {}, pro }, shared };
}

export const customerOf = (customer: number): string => `c${customer}`;
export const apiKeyOf = (customer: number): string => `k${customer}`;

/** Applies the plans, and gives each customer its own. */
export async function signUp(ports: readonly number[], plans: PlansFile, count: number): Promise<void> {
  const client = await connect(quipuAddress(ports));
  await client.plans(plans.prefix).apply(plans);
  await client.close();
  await fill(ports[0] as number, count, (at) => `Q.PLAN ${plans.prefix}{${customerOf(at)}} pro\r\n`, 2);
}

export interface QuipuDecisionClient extends DecisionClient {
  /** Like `runJob`, with one more rate, which all customers share. */
  readonly runSharedJob: (customer: number) => Promise<void>;
}

/** Only the calls of these `kinds` can be used. */
export async function openQuipuDecisions(
  ports: readonly number[],
  count: number,
  kinds: readonly Kind[],
): Promise<QuipuDecisionClient> {
  for (const kind of kinds) await signUp(ports, plansOf(kind), count);
  const client = await connect(quipuAddress(ports));
  const known = client.plans(prefixes.known);
  // Nodes that are still compiling may take longer than the default.
  const timeoutMs = 30_000;
  const jobOf = (api: Plans) => async (customer: number) => {
    const options = { per: { key: apiKeyOf(customer) }, estimate: { tokens: estimate }, timeoutMs };
    const pass = await api.admit(customerOf(customer), { requests: 1 }, options);
    if (!pass.allowed) throw new Error(`customer ${customer} was refused`);
    pass.use({ tokens: tokensUsed });
    await pass.finish();
  };
  return {
    async decide(customer) {
      const options = { per: { key: apiKeyOf(customer) }, timeoutMs };
      const pass = await known.admit(customerOf(customer), { requests: 1, tokens: tokensUsed }, options);
      if (!pass.allowed) throw new Error(`customer ${customer} was refused`);
    },
    runJob: jobOf(client.plans(prefixes.jobs)),
    runSharedJob: jobOf(client.plans(prefixes.shared)),
    async billed() {
      // A period may end during the run.
      const rows = await Promise.all(kinds.map((kind) => client.plans(prefixes[kind]).usage({ afterMs: 0 })));
      return rows.flat().reduce((sum, { included, paid, debt }) => sum + Number(included + paid + debt), 0);
    },
    close: () => client.close(),
  };
}
