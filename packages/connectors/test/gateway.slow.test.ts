/** The gateway with simulated nodes: choice of a node, effect of failures on clients, limits, closing. */
import { once } from "node:events";
import { createServer as createHttpServer, type IncomingMessage, type ServerResponse } from "node:http";
import { connect, createServer, type Server, type Socket } from "node:net";
import type { NodeStatus } from "@quipu/cluster";
import { SeededRandom } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import { balancerNames } from "@quipu/routing";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { describe, expect, test } from "vitest";
import { nodesIn } from "../src/gateway/discovery.ts";
import { type Gateway, type GatewayOptions, startGateway } from "../src/gateway/gateway.ts";

interface FakeNode {
  readonly name: string;
  readonly url: string;
  readonly respPort: number;
  readonly httpPort: number;
  readonly resp: Server;
  isReady: boolean;
  featureLevel?: number;
  /** Makes it a standby, with these members of its status. */
  follows?: object;
  /** The token that the node requires; without one, it answers all clients. */
  token: string | undefined;
  onRequest: (request: IncomingMessage, response: ServerResponse) => void;
  onConnection: (socket: Socket) => void;
}

/** Sends its name to each client, and answers every line. */
function greet(name: string): (socket: Socket) => void {
  return (socket) => {
    socket.write(`+${name}\r\n`);
    socket.on("data", (bytes: Buffer) => socket.write(`:${bytes.length}\r\n`));
    socket.on("end", () => socket.end());
  };
}

async function listening(server: Server): Promise<number> {
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = server.address();
  return typeof address === "object" && address !== null ? address.port : 0;
}

async function fakeCluster(...names: readonly string[]): Promise<readonly FakeNode[]> {
  const nodes: FakeNode[] = [];
  for (const name of names) {
    const resp = createServer({ allowHalfOpen: true }, (socket) => {
      socket.on("error", () => {});
      afterTest(() => socket.destroy());
      node.onConnection(socket);
    });
    const http = createHttpServer((request, response) => {
      if (request.url === "/readyz") return void response.writeHead(node.isReady ? 200 : 503).end();
      if (request.url !== "/v1/cluster") return node.onRequest(request, response);
      const isLetIn = node.token === undefined || request.headers.authorization === `Bearer ${node.token}`;
      const problem = { code: "UNAUTHENTICATED", detail: "a token is required" };
      response.writeHead(isLetIn ? 200 : 401, { "content-type": "application/json" });
      response.end(JSON.stringify(isLetIn ? statusOf(name, nodes) : problem));
    });
    const [respPort, httpPort] = [await listening(resp), await listening(http)];
    const node: FakeNode = {
      ...{ name, url: `http://127.0.0.1:${httpPort}`, respPort, httpPort, resp, isReady: true, token: undefined },
      onRequest: (_request, response) => void response.end(name),
      onConnection: greet(name),
    };
    nodes.push(node);
    afterTest(() => {
      resp.close();
      http.close();
      http.closeAllConnections();
    });
  }
  return nodes;
}

function statusOf(self: string, nodes: readonly FakeNode[]): object {
  const own = nodes.find(({ name }) => name === self) as FakeNode;
  const at = (port: number): object => ({ host: "127.0.0.1", port });
  return {
    endpoints: { resp: { host: "0.0.0.0", port: own.respPort }, http: { host: "0.0.0.0", port: own.httpPort } },
    follows: own.follows,
    cluster: own.follows
      ? null
      : {
          name: self,
          featureLevel: own.featureLevel ?? 3,
          nodes: nodes.map(({ name, respPort, httpPort }) => ({ name, resp: at(respPort), http: at(httpPort) })),
        },
  };
}

async function openGateway(endpoints: readonly string[], changes: Partial<GatewayOptions> = {}): Promise<Gateway> {
  const gateway = await startGateway({
    endpoints,
    bind: "127.0.0.1",
    respPort: 0,
    httpPort: 0,
    policy: "round-robin",
    clock: new NodeClock(),
    random: new SeededRandom(1),
    log: silentLog,
    ...changes,
  });
  afterTest(() => gateway.close());
  return gateway;
}

async function visit(gateway: Gateway): Promise<{ readonly client: RawClient; readonly greeting: string }> {
  const client = await RawClient.open(gateway.respPort);
  afterTest(() => client.destroy());
  return { client, greeting: await client.takeThrough("\r\n") };
}

async function greetings(gateway: Gateway, count: number): Promise<readonly string[]> {
  const all: string[] = [];
  for (let each = 0; each < count; each++) all.push((await visit(gateway)).greeting);
  return all;
}

class HastyClock extends NodeClock {
  passedMs = 0;

  override monotonicMs(): number {
    return super.monotonicMs() + this.passedMs;
  }
}

const unready = "-OVERLOADED no node behind the gateway is ready; retry\r\n";

describe("choice of a node", () => {
  test.each(balancerNames)(
    "%s: every ready node gets connections, and the gateway discovers all nodes from one",
    async (policy) => {
      const nodes = await fakeCluster("n1", "n2", "n3");
      const gateway = await openGateway([nodes[1]?.url as string], { policy });
      expect(gateway.readyNodes.toSorted()).toEqual(["n1", "n2", "n3"]);
      expect(new Set(await greetings(gateway, 60))).toEqual(new Set(["+n1\r\n", "+n2\r\n", "+n3\r\n"]));
    },
  );

  test("weights and zones refer to the names of the nodes", async () => {
    const nodes = await fakeCluster("n1", "n2", "n3");
    const zones = new Map([
      ["n1", "east"],
      ["n2", "west"],
    ]);
    const near = await openGateway([nodes[0]?.url as string], { policy: "locality", zone: "west", zones });
    expect(new Set(await greetings(near, 10))).toEqual(new Set(["+n2\r\n"]));
  });

  test("if a node refuses connections, the gateway uses the next one, and the client does not notice", async () => {
    const nodes = await fakeCluster("n1", "n2");
    const gateway = await openGateway([nodes[0]?.url as string]);
    nodes[0]?.resp.close();
    expect(await greetings(gateway, 6)).toEqual(Array.from({ length: 6 }, () => "+n2\r\n"));
  });

  test("without a ready node, clients get an error until there is one", async () => {
    const nodes = await fakeCluster("n1");
    const [node] = nodes as readonly [FakeNode];
    node.isReady = false;
    const gateway = await openGateway([node.url]);
    expect((await visit(gateway)).greeting).toBe(unready);
    const refused = await fetch(`http://127.0.0.1:${gateway.httpPort}/v1/counters/a`);
    expect([refused.status, await refused.json()]).toMatchObject([503, { code: "OVERLOADED", outcome: "definite" }]);
    node.isReady = true;
    await expect.poll(async () => (await visit(gateway)).greeting, { timeout: 10_000 }).toBe("+n1\r\n");
  });

  test("a loopback address of another machine is not used", () => {
    const at = (host: string, port: number): { host: string; port: number } => ({ host, port });
    const other = { name: "n2", resp: at("127.0.0.1", 1), http: at("127.0.0.1", 2) };
    const status = { endpoints: { resp: at("0.0.0.0", 7379) }, cluster: { name: "n1", nodes: [other] } };
    const found = nodesIn(status as unknown as NodeStatus, "http://10.0.0.1:7380");
    expect(found).toEqual([{ name: "n1", resp: at("10.0.0.1", 7379), http: at("10.0.0.1", 7380), isTls: false }]);
  });
});

describe("HTTP", () => {
  async function send(gateway: Gateway, method: string, body?: string): Promise<readonly [number, string]> {
    const response = await fetch(`http://127.0.0.1:${gateway.httpPort}/v1/x`, {
      method,
      ...(body === undefined ? {} : { body }),
    });
    return [response.status, await response.text()];
  }

  test("a failed read is retried on the next node; for a failed change, the client gets an unknown outcome", async () => {
    const nodes = await fakeCluster("n1", "n2");
    let received = 0;
    for (const node of nodes) {
      node.onRequest = (request, response) => {
        received += 1;
        if (node.name === "n1") request.socket.destroy();
        else request.on("data", () => {}).on("end", () => response.end(node.name));
      };
    }
    const gateway = await openGateway([nodes[0]?.url as string]);
    const reads = await Promise.all(Array.from({ length: 4 }, () => send(gateway, "GET")));
    expect(reads).toEqual(Array.from({ length: 4 }, () => [200, "n2"]));
    received = 0;
    const writes = [await send(gateway, "POST", "1"), await send(gateway, "POST", "1")];
    expect(new Set(writes.map(([status]) => status))).toEqual(new Set([200, 503]));
    expect(JSON.parse(writes.find(([status]) => status === 503)?.[1] ?? "")).toMatchObject({
      code: "CONNECTION_LOST",
      outcome: "unknown",
    });
    // The change is never sent twice.
    expect(received).toBe(2);
  });

  test("what a page reads comes from one node, also if it is asked again; if that is gone, from the next one", async () => {
    const nodes = await fakeCluster("n1", "n2");
    const gateway = await openGateway([nodes[0]?.url as string]);
    const ask = async (path: string): Promise<string> =>
      await (await fetch(`http://127.0.0.1:${gateway.httpPort}${path}`)).text();
    const paths = ["/v1/overview?counter=a", "/v1/overview/day?after=0", "/v1/counters/a%2Fb/curve?database=0"];
    const answers = async (): Promise<readonly string[]> => await Promise.all([...paths, ...paths, ...paths].map(ask));
    expect(new Set(await answers())).toEqual(new Set(["n1"]));
    expect(new Set(await Promise.all(Array.from({ length: 4 }, () => ask("/v1/counters/a"))))).toHaveProperty(
      "size",
      2,
    );
    (nodes[0] as FakeNode).onRequest = (request) => void request.socket.destroy();
    expect(new Set(await answers())).toEqual(new Set(["n2"]));
  });

  test("a command as a path is never sent twice, also with GET", async () => {
    const nodes = await fakeCluster("n1", "n2");
    let received = 0;
    for (const node of nodes) {
      node.onRequest = ({ socket }) => {
        received += 1;
        socket.destroy();
      };
    }
    const gateway = await openGateway([nodes[0]?.url as string]);
    const response = await fetch(`http://127.0.0.1:${gateway.httpPort}/incr/visits`);
    expect(await response.json()).toMatchObject({
      outcome: "unknown",
      error: expect.stringContaining("did not respond"),
    });
    expect(received).toBe(1);
  });

  test("requests to a hanging node end soon", { timeout: 20_000 }, async () => {
    const nodes = await fakeCluster("n1", "n2");
    const [hung, other] = nodes as readonly [FakeNode, FakeNode];
    const clock = new HastyClock();
    const gateway = await openGateway([hung.url], { clock });
    let received = 0;
    hung.onRequest = () => void (received += 1);
    const all = ["GET", "GET", "POST", "POST"].map((method) =>
      send(gateway, method, method === "GET" ? undefined : "1"),
    );
    await expect.poll(() => received).toBe(2);
    hung.isReady = false;
    await expect.poll(() => gateway.readyNodes, { timeout: 10_000 }).toEqual([other.name]);
    clock.passedMs = 10_000;
    const answers = await Promise.all(all);
    expect(answers.filter(([status]) => status === 200)).toHaveLength(3);
    expect(answers.find(([status]) => status === 503)?.[1]).toContain("CONNECTION_LOST");
  });

  test("requests that wait at a node, however many, keep no other from it", { timeout: 30_000 }, async () => {
    const [node] = (await fakeCluster("n1")) as [FakeNode];
    let waiting = 0;
    node.onRequest = ({ url }, response) => (url === "/v1/events" ? (waiting += 1) : response.end("done"));
    const { httpPort } = await openGateway([node.url]);
    // In rounds, so that no queue of a listener overflows.
    for (let count = 1; count <= 1_100; count++) {
      const socket = connect(httpPort, "127.0.0.1").on("error", () => undefined);
      afterTest(() => socket.destroy());
      socket.write("GET /v1/events HTTP/1.1\r\nHost: quipu\r\nAuthorization: Bearer reader\r\n\r\n");
      if (count % 100 === 0) await until(() => waiting === count);
    }
    expect(await (await fetch(`http://127.0.0.1:${httpPort}/v1/counters/a`)).text()).toBe("done");
  });

  test("bodies pass completely in both directions, chunked or not", async () => {
    const nodes = await fakeCluster("n1");
    (nodes[0] as FakeNode).onRequest = (request, response) => void request.pipe(response);
    const gateway = await openGateway([(nodes[0] as FakeNode).url]);
    const text = "0123456789".repeat(200_000);
    expect(await send(gateway, "POST", text)).toEqual([200, text]);
    const chunked = new ReadableStream({
      start(controller) {
        for (let chunk = 0; chunk < 10; chunk++) controller.enqueue(new TextEncoder().encode(`chunk ${chunk},`));
        controller.close();
      },
    });
    const url = `http://127.0.0.1:${gateway.httpPort}/`;
    const response = await fetch(url, { method: "DELETE", body: chunked, duplex: "half" } as RequestInit);
    expect(await response.text()).toBe(Array.from({ length: 10 }, (_, chunk) => `chunk ${chunk},`).join(""));
  });
});

describe("RESP connections", () => {
  test("a slow reader slows its node down instead of filling the gateway", async () => {
    const nodes = await fakeCluster("n1");
    const chunk = Buffer.alloc(1 << 20, "x");
    const total = 200;
    let sent = 0;
    (nodes[0] as FakeNode).onConnection = (socket) => {
      const write = (): void => {
        while (sent < total) {
          sent += 1;
          if (!socket.write(chunk)) return void socket.once("drain", write);
        }
        socket.end();
      };
      write();
    };
    const gateway = await openGateway([(nodes[0] as FakeNode).url]);
    const client = connect(gateway.respPort, "127.0.0.1");
    afterTest(() => client.destroy());
    await expect.poll(() => sent).toBeGreaterThan(0);
    let before = -1;
    await expect.poll(() => [before, (before = sent)].every((count) => count === sent), { interval: 300 }).toBe(true);
    // The size of the socket buffers, compared with 200 MiB.
    expect(sent).toBeLessThan(total / 2);
    let received = 0;
    client.on("data", (bytes: Buffer) => (received += bytes.length));
    await once(client, "end");
    expect(received).toBe(total * chunk.length);
  });

  test("closing forwards the received commands and waits for their replies", async () => {
    const nodes = await fakeCluster("n1");
    let node: Socket | undefined;
    (nodes[0] as FakeNode).onConnection = (socket) => (node = socket);
    const gateway = await openGateway([(nodes[0] as FakeNode).url]);
    const client = await RawClient.open(gateway.respPort);
    afterTest(() => client.destroy());
    client.send("INCR a\r\n");
    await expect.poll(() => node?.bytesRead).toBe(8);
    const closed = gateway.close();
    await once((node as unknown as Socket).resume(), "end");
    node?.end(":1\r\n");
    expect(await client.closed()).toBe(":1\r\n");
    client.end();
    await closed;
    await expect(RawClient.open(gateway.respPort)).rejects.toThrow("ECONNREFUSED");
  });

  test(
    "connections to a node that is not ready for long are closed, so that clients reach a ready one",
    { timeout: 30_000 },
    async () => {
      const nodes = await fakeCluster("n1", "n2");
      const gateway = await openGateway([nodes[0]?.url as string]);
      const visits = [await visit(gateway), await visit(gateway)];
      const ofFirst = visits.find(({ greeting }) => greeting === "+n1\r\n")?.client as RawClient;
      const ofSecond = visits.find(({ greeting }) => greeting === "+n2\r\n")?.client as RawClient;
      (nodes[0] as FakeNode).isReady = false;
      await expect.poll(() => ofFirst.isClosed, { timeout: 20_000 }).toBe(true);
      expect(ofSecond.isClosed).toBe(false);
      expect((await visit(gateway)).greeting).toBe("+n2\r\n");
    },
  );
});

describe("invalid starts", () => {
  test("other machines may connect only if the nodes require tokens", async () => {
    const nodes = await fakeCluster("n1");
    const [node] = nodes as readonly [FakeNode];
    const open = openGateway([node.url], { bind: "0.0.0.0" });
    await expect(open).rejects.toMatchObject({ code: "PUBLIC_BIND_REFUSED" });
    node.token = "secret";
    await expect(openGateway([node.url], { bind: "0.0.0.0" })).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
    const gateway = await openGateway([node.url], { bind: "0.0.0.0", token: "secret", insecure: true });
    expect(gateway.readyNodes).toEqual(["n1"]);
  });

  test("other machines may connect without TLS only with --insecure, or until the upgrade is finished", async () => {
    const [node] = (await fakeCluster("n1")) as readonly [FakeNode];
    node.token = "secret";
    const open = () => openGateway([node.url], { bind: "0.0.0.0", token: "secret" });
    await expect(open()).rejects.toThrow(/without TLS.*--insecure/);
    node.featureLevel = 2;
    await expect(open()).resolves.toBeDefined();
    // A standby of version 1.0 tells no level.
    for (const follows of [{ featureLevel: 2 }, {}]) {
      node.follows = follows;
      await expect(open()).resolves.toBeDefined();
    }
    for (const featureLevel of [3, null]) {
      node.follows = { featureLevel };
      await expect(open()).rejects.toThrow(/without TLS/);
    }
  });

  test("the error for a port in use names its flag", async () => {
    const nodes = await fakeCluster("n1");
    const [node] = nodes as readonly [FakeNode];
    const taken = openGateway([node.url], { httpPort: node.httpPort });
    await expect(taken).rejects.toMatchObject({ code: "PORT_IN_USE", message: expect.stringContaining("--http-port") });
  });
});
