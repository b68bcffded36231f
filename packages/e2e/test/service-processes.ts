/** Runs nodes that use etcd, ZooKeeper or PostgreSQL as real processes, and a load whose count is exact. */
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort } from "@quipu/processes";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { connect } from "quipudb-client";

/** Three services and three nodes share two cores. */
const startTimeoutMs = 60_000;

/** Returns the URL of a datastore in etcd or ZooKeeper. Debian's ZooKeeper is a release that can lose data. */
export function urlOf(scheme: string, endpoints: readonly string[], prefix = ""): string {
  const query = scheme === "zookeeper" ? "?allow-data-loss=true" : "";
  return `${scheme}://${endpoints.map((each) => each.replace("http://", "")).join(",")}${prefix}${query}`;
}

/** Returns the flags of a node in a datastore. */
export async function datastoreFlags(url: string): Promise<readonly string[]> {
  return ["--datastore", url, "--init", "--advertise", "127.0.0.1", "--peer-port", String(await freePort())];
}

export async function startInDatastore(dataDirectory: string, url: string): Promise<ChildServer> {
  return await ChildServer.start({ dataDirectory, extraArguments: await datastoreFlags(url), startTimeoutMs });
}

/** Adds 1 repeatedly, each time exactly once, until it is stopped. */
export class Load {
  readonly #running: Promise<void>;
  #isStopped = false;
  #added = 0;
  #onAdded: (() => void) | undefined;

  constructor(url: string, key: string, callers = 4) {
    this.#running = this.#run(url, key, callers);
    this.#running.catch(() => undefined); // `stop()` reports the error.
  }

  get added(): number {
    return this.#added;
  }

  /** Resolves when `count` more additions are acknowledged. */
  async more(count: number): Promise<void> {
    const wanted = this.#added + count;
    const reached = new Promise<void>((resolve) => {
      this.#onAdded = () => {
        if (this.#added >= wanted) resolve();
      };
    });
    await Promise.race([reached, this.#running]);
  }

  /** Number of acknowledged additions. */
  async stop(): Promise<number> {
    this.#isStopped = true;
    await this.#running;
    return this.#added;
  }

  async #run(url: string, key: string, callers: number): Promise<void> {
    const client = await connect(url, { initialBackoffMs: 5, maxBackoffMs: 100, requestTimeoutMs: 0 });
    const add = async (): Promise<void> => {
      while (!this.#isStopped) {
        await client.counter(key).add();
        this.#added += 1;
        this.#onAdded?.();
      }
    };
    try {
      await Promise.all(Array.from({ length: callers }, add));
    } finally {
      await client.close();
    }
  }
}

export function ask(server: ChildServer, ...words: readonly string[]): Promise<unknown> {
  return RawConnection.askOnce(server.respPort, ...words);
}

export interface ShownStatus {
  readonly ready: boolean;
  readonly node: number;
  readonly engine: string;
  readonly chain: readonly { readonly base: string; readonly engine: string; readonly end: string | null }[];
  readonly shards: readonly {
    readonly appliedPosition: string;
    readonly stateHash: string | null;
    readonly recordsApplied: number;
  }[];
}

export async function statusOf(server: ChildServer): Promise<ShownStatus> {
  const response = await fetch(`${server.httpUrl}/v1/cluster`);
  return (await response.json()) as ShownStatus;
}

/** Repeats a check until it succeeds. */
export async function eventually<Result>(what: string, look: () => Promise<Result | undefined>): Promise<Result> {
  const deadlineMs = performance.now() + 60_000;
  for (;;) {
    const found = await look().catch(() => undefined);
    if (found !== undefined) return found;
    if (performance.now() > deadlineMs) throw new Error(`waited in vain for ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}
