/** Long-running commands find another node of the cluster when theirs is gone. */
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { afterEach, expect, test } from "vitest";
import { ClusterLink } from "../src/commands/cluster-link.ts";

/** The HTTP port of a node, as far as the link uses it. */
class PaperNode {
  isReady = true;
  port = 0;
  lineage = { id: "a", complete: [], partial: [], isReplaced: false };
  /** The cluster that the last request has named. */
  named: unknown;
  readonly #server: Server;

  constructor(name: string, cluster: () => readonly PaperNode[]) {
    this.#server = createServer((request, response) => {
      const at = (node: PaperNode): unknown => ({ host: "127.0.0.1", port: node.port });
      const nodes = cluster().map((node, index) => ({ name: `n${index + 1}`, resp: at(node), http: at(node) }));
      this.named = request.headers["quipu-cluster"];
      const status = {
        lineage: this.lineage,
        ready: this.isReady,
        endpoints: { resp: at(this), http: at(this) },
        cluster: { name, nodes },
      };
      response.setHeader("content-type", "application/json");
      // Else a request may go out on a connection that is just being closed.
      response.setHeader("connection", "close");
      response.end(JSON.stringify(request.method === "GET" ? status : { text: name }));
    });
  }

  async open(): Promise<void> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    this.port = (this.#server.address() as AddressInfo).port;
  }

  async close(): Promise<void> {
    if (!this.#server.listening) return;
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  get url(): string {
    return `http://127.0.0.1:${this.port}`;
  }
}

const nodes: PaperNode[] = [];
afterEach(async () => {
  for (const node of nodes.splice(0)) await node.close();
});

async function clusterOf(count: number): Promise<readonly PaperNode[]> {
  for (let index = 1; index <= count; index++) nodes.push(new PaperNode(`n${index}`, () => nodes));
  await Promise.all(nodes.map((node) => node.open()));
  return [...nodes];
}

const drain = { type: "drain", name: "n9", isCancelled: false } as const;

test("the others are known from the status of one, and used when that one is gone", async () => {
  const [first, second, third] = (await clusterOf(3)) as [PaperNode, PaperNode, PaperNode];
  const link = new ClusterLink(first.url, {});
  expect((await link.status()).cluster?.name).toBe("n1");
  expect(await link.ask(drain)).toEqual({ text: "n1" });
  await first.close();
  expect(await link.ask(drain)).toEqual({ text: "n2" });
  await second.close();
  expect((await link.status()).cluster?.name).toBe("n3");
  await third.close();
  await expect(link.status()).rejects.toThrow(/no server is listening at/);
  await expect(link.ask(drain)).rejects.toThrow(/no server is listening at/);
});

test("of several addresses, the first node that is ready answers; one that is not ready, only if there is no other", async () => {
  const [first, second, third] = (await clusterOf(3)) as [PaperNode, PaperNode, PaperNode];
  await third.close();
  const link = new ClusterLink(`${third.url}, ${first.url},${second.url}`, {});
  first.isReady = false;
  expect((await link.status()).cluster?.name).toBe("n2");
  second.isReady = false;
  expect((await link.status()).ready).toBe(false);
});

test("a node of another cluster at a known address is not used", async () => {
  const [first, second] = (await clusterOf(2)) as [PaperNode, PaperNode];
  const link = new ClusterLink(first.url, {});
  await link.status();
  first.lineage.id = "b";
  expect((await link.status()).cluster?.name).toBe("n2");
  await link.ask(drain);
  expect(second.named).toBe("a");
});
