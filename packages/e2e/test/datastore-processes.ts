/** Runs the nodes of a cluster in a datastore as real processes, and keeps books that do not depend on them. */
import { rmSync } from "node:fs";
import type { ClusterRequest, ClusterStatus, NodeStatus } from "@quipu/cluster";
import { type ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { TemporaryDirectory } from "@quipu/processes";
import { askCluster, fetchStatus, requestDocument } from "quipudb/admin/endpoint";
import { type Client, connect, type Lock } from "quipudb-client";
import { expect, onTestFinished } from "vitest";

/** Long enough for a busy machine. */
export const timeoutMs = 60_000;
export const admin = { QUIPU_TOKEN: "the-token-of-the-admin-of-this-test" };
const hourMs = 3_600_000;

/** The addresses of a cluster: for the SDK, and for HTTP. */
export interface Site {
  readonly url: string;
  readonly endpoint: string;
}

async function connectTo({ url }: Site, login = `:${admin.QUIPU_TOKEN}`): Promise<Client> {
  const client = await connect(url.replace("//", `//${login}@`), { requestTimeoutMs: timeoutMs });
  onTestFinished(() => client.close());
  return client;
}

/** The places of the nodes n1, n2 and so on. Clients know all of them, whether a node runs there or not. */
export class Nodes implements Site {
  readonly #cluster: LocalCluster;

  private constructor(cluster: LocalCluster) {
    this.#cluster = cluster;
  }

  /** Starts n1, which creates the cluster. It alone gets `settings`. Everything ends with the test. */
  static async create(
    datastore: string,
    places: number,
    settings: readonly string[],
    extraArguments: readonly string[] = [],
  ): Promise<Nodes> {
    const directory = new TemporaryDirectory("datastore");
    const cluster = await LocalCluster.prepare({
      ...{ directory: directory.path, nodes: places, datastore, extraArguments, startTimeoutMs: timeoutMs },
      environment: { QUIPU_ADMIN_SECRET: admin.QUIPU_TOKEN },
      argumentsOf: (name) => (name === "n1" ? ["--max-clients", "777", ...settings] : []),
    });
    onTestFinished(async () => {
      await cluster.stop("SIGKILL");
      directory.remove();
    });
    await cluster.node("n1").server.restart();
    return new Nodes(cluster);
  }

  server(name: string): ChildServer {
    return this.#cluster.node(name).server;
  }

  async start(...names: readonly string[]): Promise<void> {
    await Promise.all(names.map((name) => this.server(name).restart()));
  }

  /** Kills the processes at the same moment, and deletes their directories. */
  async lose(...names: readonly string[]): Promise<void> {
    await Promise.all(names.map((name) => this.server(name).stop("SIGKILL")));
    for (const name of names) rmSync(this.#cluster.node(name).dataDirectory, { recursive: true });
  }

  connect(): Promise<Client> {
    return connectTo(this);
  }

  get url(): string {
    return this.#cluster.url;
  }

  /** The HTTP address of the first node that runs. */
  get endpoint(): string {
    return this.#cluster.nodes.find(({ server }) => server.isRunning)?.server.httpUrl ?? "";
  }

  ask(request: ClusterRequest): Promise<unknown> {
    return askCluster(this.endpoint, request, admin);
  }

  status(name?: string): Promise<NodeStatus> {
    return fetchStatus(name === undefined ? this.endpoint : this.server(name).httpUrl, admin);
  }

  /** Resolves when a node says that the cluster is so. By default, it asks the first one that runs. */
  async until(isSo: (cluster: ClusterStatus) => boolean, name?: string, interval = 100): Promise<ClusterStatus> {
    let cluster: ClusterStatus | null = null;
    const look = async (): Promise<unknown> => {
      ({ cluster } = await this.status(name));
      return (cluster !== null && isSo(cluster)) || JSON.stringify(cluster);
    };
    await expect.poll(look, { timeout: timeoutMs, interval }).toBe(true);
    return cluster as unknown as ClusterStatus;
  }

  /** Resolves when the cluster has exactly these nodes, and all of them are ready. */
  untilReady(...names: readonly string[]): Promise<ClusterStatus> {
    const isWhole = ({ nodes }: ClusterStatus): boolean =>
      nodes.length === names.length &&
      nodes.every(({ name, isReady, state, isSuspected }) => names.includes(name) && isReady && !state && !isSuspected);
    return this.until(isWhole, names[0]);
  }
}

/** Returns the warnings and errors in a node's log, except the true one that PostgreSQL has no standby. */
export function warningsOf({ log }: ChildServer): readonly string[] {
  return log.split("\n").filter((line) => /"level":[456]0/.test(line) && !line.includes("no synchronous standby"));
}

const accounts = 40;

/** What clients had been told at one moment. */
interface Acknowledged {
  readonly ledger: ReadonlyMap<string, bigint>;
  /** The reply to each order, by its idempotency key. */
  readonly orders: ReadonlyMap<string, bigint>;
}

async function repeatOrders(client: Client, { orders }: Acknowledged): Promise<void> {
  const order = (idempotencyKey: string): Promise<bigint> => client.counter("orders").add(1n, { idempotencyKey });
  expect(await Promise.all([...orders.keys()].map(order))).toEqual([...orders.values()]);
}

/**
 * Changes counters all the time, in each way that a shop does, and notes each acknowledged change in a ledger. The SDK
 * retries by itself, so any error is a fault.
 */
export class Books {
  readonly #site: Site;
  readonly #client: Client;
  readonly #random = new SeededRandom(1);
  readonly #ledger = new Map<string, bigint>();
  readonly #orders = new Map<string, bigint>();
  readonly #failures: string[] = [];
  /** The number of calls that each caller has completed. */
  readonly #calls: number[] = [];
  #callers: readonly Promise<void>[] = [];
  #kept: { readonly token: string; readonly lock: Lock | null } | undefined;
  #isStopped = false;

  private constructor(site: Site, client: Client) {
    this.#site = site;
    this.#client = client;
  }

  static async open(site: Site): Promise<Books> {
    const books = new Books(site, await connectTo(site));
    onTestFinished(() => void (books.#isStopped = true));
    await books.#storeOneOfEach();
    books.resume();
    return books;
  }

  get acknowledged(): Acknowledged {
    return { ledger: new Map(this.#ledger), orders: new Map(this.#orders) };
  }

  /** Resolves when each caller has completed a call that began after now. */
  async goOn(): Promise<void> {
    const before = [...this.#calls];
    const hasGoneOn = (): boolean => this.#calls.every((calls, at) => calls >= (before[at] ?? 0) + 2);
    await expect.poll(hasGoneOn, { timeout: timeoutMs }).toBe(true);
    expect(this.#failures).toEqual([]);
  }

  /** Stops the load, until {@link resume}. */
  async pause(): Promise<void> {
    await this.goOn();
    this.#isStopped = true;
    await Promise.all(this.#callers);
    expect(this.#failures).toEqual([]);
  }

  /** Stops the load, and compares the cluster with the books. `site` is where it has moved. */
  async check(site = this.#site): Promise<void> {
    await this.pause();
    const client = this.#client;
    await repeatOrders(client, this.acknowledged);
    const found = new Map<string, bigint | null>();
    for await (const { key, value } of client.list({ prefix: "" })) if (!key.startsWith("kept:")) found.set(key, value);
    expect(found).toEqual(this.#ledger);
    expect(await client.lock("job")).toBeNull();
    await this.#kept?.lock?.release();
    await this.#checkOneOfEach(site, client);
  }

  /** Checks that a copy shows one moment between `since` and now. The load must be paused. */
  async checkCopy(site: Site, since: Acknowledged): Promise<void> {
    const client = await connectTo(site);
    await repeatOrders(client, since);
    // Unlike a listing, a read waits for the open transactions that create its key.
    const read = async (key: string) => ({ key, value: (await client.counter(key).get()) ?? 0n });
    const values = await Promise.all([...this.#ledger.keys()].map(read));
    // Each counter moves in one direction only.
    const isBetween = (key: string, value: bigint): boolean =>
      (value - (since.ledger.get(key) ?? 0n)) * ((this.#ledger.get(key) ?? 0n) - value) >= 0n;
    expect(values.filter(({ key, value }) => !isBetween(key, value))).toEqual([]);
    for (const pair of [/^(buyer|seller):/, /^(credit|usage):/])
      expect(values.reduce((sum, { key, value }) => (pair.test(key) ? sum + value : sum), 0n)).toBe(0n);
    await this.#checkOneOfEach(site, client);
    await client.close();
  }

  async #storeOneOfEach(): Promise<void> {
    const client = this.#client;
    await client.setRule("kept:", { min: 0n });
    await client.counter("kept:seats").set(10n);
    await client.hold({ "kept:seats": -3n }, { id: "kept:basket", forMs: hourMs });
    await client.counter("kept:credit").grant("welcome", 500n, { expiresAtMs: Date.now() + hourMs });
    const rights = { read: [], write: ["kept:"], rules: [], isAdmin: false };
    const user = await requestDocument(this.#site.endpoint, "PUT", "/v1/users/shop", admin, rights);
    this.#kept = { ...(user as { token: string }), lock: await client.lock("job", { forMs: hourMs }) };
  }

  async #checkOneOfEach(site: Site, client: Client): Promise<void> {
    const { token, lock } = this.#kept ?? {};
    const shop = await connectTo(site, `shop:${token}`);
    await expect(shop.counter("orders").get()).rejects.toMatchObject({ code: "NOT_PERMITTED" });
    await expect(shop.counter("kept:seats").add(-8n)).rejects.toMatchObject({ code: "OUT_OF_BOUNDS" });
    expect(await shop.holdById("kept:basket").settle()).toMatchObject({ isLate: false, values: [7n] });
    await client.counter("kept:credit").grant("welcome", 500n, { expiresAtMs: Date.now() + hourMs });
    expect(await client.counter("kept:credit").get()).toBe(500n);
    await shop.close();
    await using next = await client.lock("job");
    expect(next?.token).toBeGreaterThan(lock?.token as bigint);
    expect((await fetchStatus(site.endpoint, admin)).settings?.values).toMatchObject({ "max-clients": "777" });
  }

  resume(): void {
    this.#isStopped = false;
    const client = this.#client;
    const any = (kind: string): string => `${kind}:${this.#random.below(accounts)}`;
    const add = async (): Promise<void> => {
      const key = any("visits");
      await client.counter(key).add(1n);
      this.#book(key, 1n);
    };
    const transfer = async (): Promise<void> => {
      const [from, to] = [any("buyer"), any("seller")];
      await client.transaction((t) => [t.add(from, -7n), t.add(to, 7n)]);
      this.#book(from, -7n);
      this.#book(to, 7n);
    };
    const job = async (): Promise<void> => {
      const [credit, usage] = [any("credit"), any("usage")];
      await (await client.hold({ [credit]: -2n, [usage]: 2n }, { forMs: hourMs })).settle();
      this.#book(credit, -2n);
      this.#book(usage, 2n);
    };
    const order = async (): Promise<void> => {
      const idempotencyKey = `order ${this.#orders.size}`;
      this.#orders.set(idempotencyKey, await client.counter("orders").add(1n, { idempotencyKey }));
      this.#book("orders", 1n);
    };
    this.#callers = [add, add, transfer, transfer, transfer, job, order].map(async (call, at) => {
      for (this.#calls[at] = 0; !this.#isStopped; this.#calls[at]++)
        await call().catch((error: unknown) => this.#fail(call.name, error));
    });
  }

  #fail(call: string, error: unknown): void {
    this.#failures.push(`${call}: ${String(error)}`);
    this.#isStopped = true;
    this.#calls.fill(Infinity);
  }

  #book(key: string, delta: bigint): void {
    this.#ledger.set(key, (this.#ledger.get(key) ?? 0n) + delta);
  }
}
