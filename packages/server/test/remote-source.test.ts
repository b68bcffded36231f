/** A backup or a standby finds a node that it can reach, even if the nodes report addresses that don't work from here. */
import { errorCatalogue } from "@quipu/core";
import { expect, onTestFinished, test, vi } from "vitest";
import { RemoteSource } from "../src/backup/remote-source.ts";

const endFrame = new Uint8Array(4);

/** Fakes a cluster whose leader n1 is the endpoint. Connections to the hosts in `failures` fail with that code. */
function clusterWith(replicas: readonly string[], failures: Record<string, string>) {
  const nodes = ["n1", "n2", "n3", "n4"].map((name) => ({ name, isReady: true, http: { host: name, port: 7380 } }));
  const status = { cluster: { name: "n1", nodes, shards: [{ shard: 0, leader: "n1", replicas }] } };
  const asked: string[] = [];
  const fetched = vi.spyOn(globalThis, "fetch").mockImplementation((address) => {
    const { hostname, pathname, searchParams } = address as URL;
    if (pathname === "/v1/backup") return Promise.resolve(Response.json({ cluster: "ours" }));
    if (!pathname.includes("/backup/")) return Promise.resolve(Response.json(status));
    asked.push(hostname);
    const code = failures[hostname];
    if (code === undefined) return Promise.resolve(new Response(endFrame));
    // A node of another cluster sends its own data, unless the request names ours.
    if (code === "ABORTED" && searchParams.get("cluster") !== "ours") return Promise.resolve(new Response(endFrame));
    if (code in errorCatalogue) return Promise.resolve(Response.json({ code }, { status: 503 }));
    return Promise.reject(new TypeError("fetch failed", { cause: Object.assign(new Error(code), { code }) }));
  });
  onTestFinished(() => fetched.mockRestore());
  const source = new RemoteSource(["http://n1:7380"], {});
  /** Starts to read the log. Returns the hosts that it has tried, followed by the error if it failed. */
  return async (): Promise<readonly string[]> => {
    const error = await source.readApplied(0, 0)[Symbol.asyncIterator]().next().catch(String);
    const hosts = asked.splice(0);
    return typeof error === "string" ? [...hosts, error] : hosts;
  };
}

const refused = "ECONNREFUSED";

test.each([refused, "ERR_TLS_CERT_ALTNAME_INVALID", "UNAUTHENTICATED"])(
  "the leader is read if its followers fail with %s",
  async (code) => {
    const read = clusterWith(["n1", "n2", "n3"], { n2: code, n3: code });
    expect(await read()).toEqual(["n2", "n3", "n1"]);
    expect(await read()).toEqual(["n1"]);
  },
);

test("another cluster at the address of a follower is never read", async () => {
  const read = clusterWith(["n1", "n2", "n3"], { n2: "ABORTED" });
  expect(await read()).toEqual(["n2", "n3"]);
});

test("nodes that were unreachable are tried again when the endpoint fails", async () => {
  const failures: Record<string, string> = { n2: refused, n3: refused };
  const read = clusterWith(["n1", "n2", "n3"], failures);
  await read();
  failures["n1"] = "NOQUORUM";
  delete failures["n2"];
  expect(await read()).toEqual(["n1", expect.any(String)]);
  expect(await read()).toEqual(["n2"]);
});

test.each([
  [refused, "must be able to reach the HTTP port of each node"],
  ["ERR_TLS_CERT_ALTNAME_INVALID", "is for another name"],
])("if every replica fails with %s, each is tried once, and the error says what to do", async (code, advice) => {
  const read = clusterWith(["n2", "n3", "n4"], { n2: code, n3: code, n4: code });
  for (let round = 0; round < 2; round++)
    expect(await read()).toEqual(["n2", "n3", "n4", expect.stringContaining(advice)]);
});

/** Fakes single servers. `clusters` has the id of the cluster at each host, and may be changed later. */
function serversOf(clusters: Record<string, string>): RemoteSource {
  const fetched = vi.spyOn(globalThis, "fetch").mockImplementation((address) => {
    const { hostname, pathname, searchParams } = address as URL;
    const id = clusters[hostname];
    if (pathname === "/v1/backup") return Promise.resolve(Response.json({ cluster: id }));
    if (!pathname.includes("/backup/")) return Promise.resolve(Response.json({ cluster: null, lineage: { id } }));
    if (searchParams.get("cluster") === id) return Promise.resolve(new Response(endFrame));
    return Promise.resolve(Response.json({ code: "ABORTED" }, { status: 409 }));
  });
  onTestFinished(() => fetched.mockRestore());
  return new RemoteSource(["http://n1:7380"], {});
}

test("after its endpoint has moved to another cluster, a source reads the one that it names", async () => {
  const clusters = { n1: "old" };
  const source = serversOf(clusters);
  const read = (): Promise<unknown> => source.readApplied(0, 0)[Symbol.asyncIterator]().next();
  expect(await source.cluster()).toEqual({ cluster: "old" });
  clusters.n1 = "new";
  await expect(read()).rejects.toMatchObject({ code: "ABORTED" });
  expect(await source.cluster()).toEqual({ cluster: "new" });
  expect(await read()).toMatchObject({ done: true });
});

test("a source of one cluster never names another", async () => {
  await expect(serversOf({ n1: "new" }).ofCluster("old").cluster()).rejects.toMatchObject({ code: "ABORTED" });
});

/** Fakes the statuses of a cluster. Its endpoint is a load balancer, at which n1 answers. `n2` is what answers for n2. */
function behindBalancer(n2: object): RemoteSource {
  const nodes = ["n1", "n2"].map((name) => ({ name, member: 1, http: { host: name, port: 7380 } }));
  const fetched = vi.spyOn(globalThis, "fetch").mockImplementation((address) => {
    const n1 = { cluster: { name: "n1", nodes }, lineage: { id: "ours" } };
    return Promise.resolve(Response.json((address as URL).hostname === "n2" ? { ...n1, ...n2 } : n1));
  });
  onTestFinished(() => fetched.mockRestore());
  return new RemoteSource(["http://balancer"], {});
}

test("a switchover asks each node at its own address, never through a load balancer", async () => {
  const source = behindBalancer({ cluster: { name: "n2" } });
  const nodes = [...(await source.nodes())];
  expect(nodes).toEqual(["n1", "n2"].map((name) => [name, `http://${name}:7380`]));
  for (const [name, address] of nodes) await source.ping(address ?? "", name);
});

test.each([
  ["another cluster", { cluster: { name: "n2" }, lineage: { id: "theirs" } }, "leads to a different cluster"],
  ["another node", {}, "http://n2:7380 leads to a different server"],
  ["a standby", { cluster: null }, "http://n2:7380 leads to a different server"],
  ["a starting node", { cluster: null, lineage: undefined }, "it is still starting"],
])("before a switchover, %s at the address of a node does not count as that node", async (_, found, problem) => {
  await expect(behindBalancer(found).ping("http://n2:7380", "n2")).rejects.toThrow(problem);
});

test("a single server counts as its own node before a switchover", async () => {
  const source = serversOf({ n1: "ours" });
  const [[name, address] = []] = await source.nodes();
  await expect(source.ping(address ?? "", name ?? "")).resolves.toBeUndefined();
});
