/** The provisioner gives a cluster as many nodes as it wants, with providers that work, fail, hang or lie. */
import {
  type ClusterPeerStatus,
  type ClusterRequest,
  type ClusterStatus,
  type ReleasedMachine,
  noPlanning,
  type Planning,
  withOrder,
} from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { describe, expect, test } from "vitest";
import { type NodeProvider, ProviderFailure, Provisioner } from "../src/provisioner/provisioner.ts";

/** A cluster whose nodes are only names. */
class PaperCluster implements NodeProvider {
  readonly name = "./provider";
  nowMs = 0;
  wanted = 3;
  readonly nodes: Map<string, { readonly node: number; isReachable: boolean }> = new Map();
  readonly draining: string[] = [];
  /** The machines that the cluster has recorded as not yet returned. */
  owed: readonly ReleasedMachine[] = [];
  #planning: Planning = noPlanning;
  readonly told: string[] = [];
  readonly calls: string[] = [];
  /** The provider's fault, which lasts as long as it is set. */
  fault: "fails" | "lies" | "names n1" | "names n99" | "is slow" | undefined;
  /** If set, the answer to the next request to remove a node is lost, before or after the cluster has executed it. */
  lostAnswer: "before" | "after" | undefined;
  /** By name. A machine runs until the provider stops it, in the cluster or not. */
  readonly machines: Set<string> = new Set();
  provisioner: Provisioner;
  #nextNode = 1;
  #timers: { readonly atMs: number; readonly run: () => void }[] = [];

  constructor(nodes: number) {
    for (let index = 0; index < nodes; index++) this.#join();
    this.provisioner = this.#start();
  }

  restart(): void {
    this.provisioner.stop();
    this.provisioner = this.#start();
  }

  #start(): Provisioner {
    const provisioner = new Provisioner({
      provider: this,
      status: () => Promise.resolve(this.#status),
      ask: (request) => this.#answer(request),
      clock: {
        monotonicMs: () => this.nowMs,
        setTimer: (ms, run) => {
          const timer = { atMs: this.nowMs + ms, run };
          this.#timers.push(timer);
          return () => (this.#timers = this.#timers.filter((each) => each !== timer));
        },
      },
      tell: (text) => this.told.push(text),
    });
    void provisioner.run();
    return provisioner;
  }

  /** A second one, while the first one runs. */
  startAnother(): Provisioner {
    return this.#start();
  }

  #join(): void {
    const node = this.#nextNode++;
    this.nodes.set(`n${node}`, { node, isReachable: true });
    this.machines.add(`n${node}`);
  }

  add(): Promise<string | undefined> {
    this.calls.push("add");
    if (this.fault === "names n1") return Promise.resolve("n1");
    if (this.fault === "fails")
      return Promise.reject(new ProviderFailure("./provider add failed (exit code 1): no quota"));
    if (this.fault === undefined || this.fault === "names n99") this.#join();
    if (this.fault === "is slow") this.#timers.push({ atMs: this.nowMs + 120_000, run: () => this.#join() });
    return Promise.resolve(this.fault === "names n99" ? "n99" : undefined);
  }

  remove(name: string): Promise<void> {
    this.calls.push(`./provider remove ${name}`);
    if (this.fault === "fails") return Promise.reject(new ProviderFailure(`./provider remove ${name} failed`));
    const node = this.nodes.get(name);
    if (node !== undefined) node.isReachable = false;
    this.machines.delete(name);
    return Promise.resolve();
  }

  async run(ms: number): Promise<void> {
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; this.nowMs += 500) {
      for (const timer of this.#timers.filter(({ atMs }) => atMs <= this.nowMs)) {
        this.#timers = this.#timers.filter((each) => each !== timer);
        timer.run();
      }
      await new Promise(setImmediate);
    }
  }

  #answer(request: ClusterRequest): Promise<{ readonly text: string }> {
    if (request.type === "machine") {
      const others = this.owed.filter(({ name }) => name !== request.machine.name);
      this.owed = request.isOwed ? [...others, request.machine] : others;
      return Promise.resolve({ text: "" });
    }
    if (request.type === "order") {
      const registry = { nodes: [...this.nodes.values()], nextNode: this.#nextNode };
      try {
        this.#planning = withOrder(this.#planning, request, registry, this.nowMs);
      } catch (error) {
        return Promise.reject(error as Error);
      }
      return Promise.resolve({ text: "" });
    }
    this.calls.push(`${request.type} ${"name" in request ? request.name : ""}`.trim());
    if (request.type === "drain") {
      const isNew = !this.draining.includes(request.name);
      if (isNew) this.draining.push(request.name);
      // The first answer comes before it is empty.
      if (isNew) return Promise.reject(new QuipuError("INDOUBT", `${request.name} is being drained`));
    }
    if (request.type === "remove") {
      const { lostAnswer } = this;
      this.lostAnswer = undefined;
      const lost = new QuipuError("INDOUBT", `${request.name} is out of the cluster, but do not stop it yet`);
      if (lostAnswer === "before") return Promise.reject(lost);
      if (!this.nodes.delete(request.name)) {
        const text = `no node in the cluster is named ${request.name}; known nodes: n1, n2, n3`;
        return Promise.reject(new QuipuError("INVALID_ARGUMENT", text));
      }
      this.draining.splice(this.draining.indexOf(request.name), 1);
      if (lostAnswer === "after") return Promise.reject(lost);
    }
    return Promise.resolve({ text: "" });
  }

  get #status(): ClusterStatus {
    const nodes = [...this.nodes].map(([name, { node, isReachable }]): Partial<ClusterPeerStatus> => ({
      ...{ name, node, isReachable, isReady: isReachable, isLeader: node === 1 },
    }));
    const autoscale = { min: 3, max: 9, wanted: this.wanted, reason: "of the load" };
    const planning = { isPaused: false, remarks: [], draining: this.draining, machines: this.owed, autoscale };
    return { nodes, planning } as unknown as ClusterStatus;
  }
}

describe("a cluster", () => {
  test("gets the nodes that it wants, one after another, and gives the newest back when it is empty", async () => {
    const cluster = new PaperCluster(3);
    cluster.wanted = 5;
    await cluster.run(20_000);
    expect([...cluster.nodes.keys()]).toEqual(["n1", "n2", "n3", "n4", "n5"]);
    expect(cluster.told.slice(0, 3)).toEqual([
      "the cluster has 3 nodes and wants 5: of the load",
      "./provider is starting a new node",
      "n4 has joined",
    ]);
    cluster.calls.length = 0;
    cluster.wanted = 4;
    await cluster.run(20_000);
    expect(cluster.calls).toEqual(["drain n5", "drain n5", "remove n5", "./provider remove n5"]);
    expect(cluster.told.at(-1)).toBe("n5 has left the cluster and was deprovisioned");
    cluster.calls.length = 0;
    await cluster.run(60_000);
    expect(cluster.calls).toEqual([]);
  });

  test("goes on growing if the provider prints a wrong name, and says so", async () => {
    const cluster = new PaperCluster(3);
    cluster.wanted = 5;
    cluster.fault = "names n99";
    await cluster.run(20_000);
    expect(cluster.nodes.size).toBe(5);
    expect(cluster.told).toContainEqual(expect.stringMatching(/^n4 has joined, but .* printed n99/));
  });

  test("gets another node for one that is lost, but not at once, and gives the lost one back", async () => {
    const cluster = new PaperCluster(3);
    (cluster.nodes.get("n2") as { isReachable: boolean }).isReachable = false;
    await cluster.run(500_000);
    expect(cluster.calls).toEqual([]);
    await cluster.run(200_000);
    expect([...cluster.nodes.keys()]).toEqual(["n1", "n3", "n4"]);
    expect(cluster.calls).toContain("./provider remove n2");
  });

  test("is left alone after a restart in the middle: the node that was being drained leaves", async () => {
    const cluster = new PaperCluster(4);
    cluster.draining.push("n4");
    await cluster.run(20_000);
    expect([...cluster.nodes.keys()]).toEqual(["n1", "n2", "n3"]);
  });

  test.each(["before", "after"] as const)(
    "keeps the machine of a node that leaves until it is out, also if an answer is lost %s the change",
    async (lostAnswer) => {
      const cluster = new PaperCluster(4);
      cluster.lostAnswer = lostAnswer;
      await cluster.run(30_000);
      expect(cluster.calls).toEqual(["drain n4", "drain n4", "remove n4", "remove n4", "./provider remove n4"]);
      expect([...cluster.machines]).toEqual(["n1", "n2", "n3"]);
      cluster.restart();
      await cluster.run(60_000);
      expect(cluster.calls).toHaveLength(5);
    },
  );
});

describe("a machine that is on its way", () => {
  test("is not asked for again after a restart, and the next one is asked for when it has joined", async () => {
    const cluster = new PaperCluster(3);
    cluster.wanted = 4;
    cluster.fault = "is slow";
    for (let restarts = 0; restarts < 5; restarts++) {
      await cluster.run(10_000);
      cluster.restart();
    }
    await cluster.run(10_000);
    expect(cluster.calls).toEqual(["add"]);
    expect(cluster.told.at(-1)).toMatch(
      /^another run of quipu cluster autoscale requested a machine .* at 1970-01-01T00:10:0/,
    );
    await cluster.run(120_000);
    expect(cluster.nodes.size).toBe(4);
    cluster.wanted = 5;
    await cluster.run(130_000);
    expect(cluster.calls).toEqual(["add", "add"]);
    expect(cluster.nodes.size).toBe(5);
  });

  test("is not asked for by two operators at once", async () => {
    const cluster = new PaperCluster(3);
    const other = cluster.startAnother();
    cluster.wanted = 6;
    cluster.fault = "is slow";
    await cluster.run(900_000);
    expect(cluster.calls).toEqual(["add", "add", "add"]);
    expect(cluster.machines.size).toBe(6);
    other.stop();
  });

  test("is given up after a while; a provider that failed has started none", async () => {
    const cluster = new PaperCluster(3);
    cluster.wanted = 4;
    cluster.fault = "lies";
    await cluster.run(10_000);
    cluster.restart();
    cluster.fault = undefined;
    await cluster.run(570_000);
    expect(cluster.calls).toEqual(["add"]);
    await cluster.run(30_000);
    expect(cluster.nodes.size).toBe(4);
    cluster.wanted = 5;
    cluster.fault = "fails";
    await cluster.run(5_000);
    cluster.restart();
    cluster.fault = undefined;
    await cluster.run(5_000);
    expect(cluster.nodes.size).toBe(5);
  });
});

describe("a provider that", () => {
  test("fails is asked again after growing pauses, and the cluster stays as it is", async () => {
    const cluster = new PaperCluster(3);
    cluster.wanted = 4;
    cluster.fault = "fails";
    await cluster.run(100_000);
    expect(cluster.calls).toHaveLength(4);
    expect(cluster.nodes.size).toBe(3);
    expect(cluster.told[1]).toBe("./provider add failed (exit code 1): no quota. Retrying in 10 s");
    expect(cluster.told.at(-1)).toMatch(/Retrying in 80 s$/);
    cluster.fault = undefined;
    await cluster.run(100_000);
    expect(cluster.nodes.size).toBe(4);
  });

  test("lies is found out, and not asked again soon: each call may have started a machine", async () => {
    const cluster = new PaperCluster(3);
    cluster.wanted = 4;
    cluster.fault = "lies";
    await cluster.run(1_000_000);
    expect(cluster.told.at(-1)).toBe(
      "./provider add succeeded, but a new node has not joined the cluster after 600 s. Retrying in 600 s",
    );
    expect(cluster.calls).toEqual(["add"]);
    cluster.fault = undefined;
    await cluster.run(300_000);
    expect(cluster.nodes.size).toBe(4);
  });

  test("does not take a machine back is asked until it does, and the cluster grows meanwhile", async () => {
    const cluster = new PaperCluster(4);
    cluster.fault = "fails";
    await cluster.run(60_000);
    expect(cluster.calls.filter((call) => call === "./provider remove n4")).toHaveLength(3);
    expect(cluster.told.at(-1)).toBe("./provider remove n4 failed. Retrying in 40 s");
    cluster.fault = undefined;
    cluster.wanted = 4;
    await cluster.run(10_000);
    expect([...cluster.nodes.keys()]).toEqual(["n1", "n2", "n3", "n5"]);
    expect([...cluster.machines]).toContain("n4");
    await cluster.run(60_000);
    expect([...cluster.machines]).toEqual(["n1", "n2", "n3", "n5"]);
  });

  test("has not taken a machine back when the provisioner stops is asked by the next one", async () => {
    const cluster = new PaperCluster(4);
    cluster.fault = "fails";
    await cluster.run(10_000);
    expect(cluster.nodes.has("n4")).toBe(false);
    cluster.restart();
    cluster.fault = undefined;
    await cluster.run(10_000);
    expect([...cluster.machines]).toEqual(["n1", "n2", "n3"]);
    expect(cluster.owed).toEqual([]);
  });

  test("prints the name of a node that was in the cluster before is not believed, and not asked again soon", async () => {
    const cluster = new PaperCluster(3);
    cluster.wanted = 4;
    cluster.fault = "names n1";
    await cluster.run(590_000);
    expect(cluster.calls).toEqual(["add"]);
    expect(cluster.told.at(-1)).toBe(
      "./provider add printed n1, which was already in the cluster: it must print the new node's name, or nothing. Retrying in 600 s",
    );
    cluster.fault = undefined;
    await cluster.run(30_000);
    expect(cluster.calls).toEqual(["add", "add"]);
    expect(cluster.nodes.size).toBe(4);
  });
});
