/**
 * Nodes join a cluster through the address of one of its nodes, while messages are lost, repeated and late, and the
 * power of the new nodes fails at any moment. Each gets one number, and the node registry has no node too many.
 */
import { type PeerSelf, SeededRandom } from "@quipu/core";
import { ManualClock } from "@quipu/shard/testing";
import { describe, expect, test } from "vitest";
import { joinCluster } from "../src/bootstrap/join.ts";
import { type JoiningLink } from "../src/bootstrap/joining.ts";
import { type JoinReply, type JoinRequest } from "../src/metadata/bootstrap-messages.ts";
import { type KnownCluster } from "../src/metadata/known-cluster.ts";
import { BootstrapResponder, readKnownDirectory } from "../src/mod.ts";
import { BootstrapHost } from "./bootstrap-world.ts";

type Handler = (from: string, message: unknown) => void;

interface WorldOptions {
  readonly seed: number;
  readonly joiners: number;
  /** The percentage of messages that are lost. */
  readonly lost?: number;
  /** A cluster that does not recognize a node that asks again. */
  readonly isForgetful?: boolean;
}

class JoiningHost extends BootstrapHost {
  known: KnownCluster | undefined;
  node = 0;
  init: () => Promise<void> = () => Promise.reject(new Error("not started"));
  hasCreatedCluster = false;
  /** A member that keeps connecting to this host. */
  caller: PeerSelf | undefined;
  isAlive = { value: false };
}

class World {
  readonly clock = new ManualClock();
  readonly random: SeededRandom;
  readonly hosts: readonly JoiningHost[];
  /** The ports of the nodes in the node registry, in the order of their numbers. */
  readonly registry: number[] = [1];
  readonly #options: WorldOptions;
  readonly #handlers: Map<string, Handler> = new Map();
  lost: number;
  #incarnations = 0;

  constructor(options: WorldOptions) {
    this.#options = options;
    this.random = new SeededRandom(options.seed);
    this.lost = options.lost ?? 0;
    this.hosts = Array.from({ length: options.joiners }, (_, i) => new JoiningHost(`host${i}`, options.seed * 10 + i));
    for (const member of ["a:1", "b:1"]) this.addMember(member, 5);
  }

  addMember(name: string, cluster: number): void {
    const link = {
      name,
      names: [name],
      send: (to: string, message: object) => this.#send(name, to, message),
      onMessage: (handler: Handler) => void this.#handlers.set(name, handler),
    };
    new BootstrapResponder({
      link,
      cluster,
      numberOf: () => undefined,
      join: (_from, request) => this.#admit(cluster, request),
    });
  }

  async #admit(cluster: number, { port }: JoinRequest): Promise<JoinReply> {
    await new Promise<void>((resolve) => void this.clock.setTimer(this.random.below(400), resolve));
    const place = this.#options.isForgetful === true ? -1 : this.registry.indexOf(port);
    const node = place < 0 ? this.registry.push(port) : place + 1;
    return { type: "joined", cluster, node, name: `n${node}`, nodes: [{ name: `n${node}`, node, host: "h", port }] };
  }

  start(host: JoiningHost, seeds: readonly string[] = ["a:1", "b:1"]): void {
    const incarnation = { value: true };
    host.isAlive = incarnation;
    const address = `${host.name}-${++this.#incarnations}`;
    const link: JoiningLink = {
      name: address,
      seeds,
      takeCaller: () => host.caller,
      send: (to, message) => void (incarnation.value && this.#send(address, to, message)),
      onMessage: (handler) => {
        for (const each of [address, host.name])
          this.#handlers.set(each, (from, message) => incarnation.value && handler(from, message));
      },
      problemOf: (seed) => (this.#handlers.has(seed) ? undefined : { text: "connect ECONNREFUSED", isRefusal: false }),
    };
    const port = 100 + this.hosts.indexOf(host);
    joinCluster({
      disk: host.disk,
      store: host.store,
      clock: this.clock,
      random: new SeededRandom(this.#incarnations),
      link,
      request: { name: null, host: null, port, labels: [], featureLevelMin: 1, featureLevelMax: 2, shards: null },
      offerInit: (init) => (host.init = init),
      signal: {
        get isStopped(): boolean {
          return !incarnation.value;
        },
      },
      onFatal: (error) => (host.error = error),
      onWaiting: (text) => (host.waiting = text),
    }).then(
      (result) => {
        if (!incarnation.value) return;
        if (result === "init") host.hasCreatedCluster = true;
        else [host.node, host.known] = [result.membership.node, result.known];
      },
      (error: unknown) => {
        if (incarnation.value) host.error = error;
      },
    );
  }

  /** Runs `quipu cluster init` on a host, and returns "created" or the refusal. */
  async init(host: JoiningHost): Promise<string> {
    let answer = "";
    await this.run(100);
    void host.init().then(
      () => (answer = "created"),
      (error: unknown) => (answer = String(error)),
    );
    await this.until(() => answer !== "");
    return answer;
  }

  crash(host: JoiningHost): void {
    host.isAlive.value = false;
    host.node = 0;
    host.disk = host.disk.crash("random");
  }

  async run(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 25) {
      this.clock.advance(25);
      await this.clock.settle();
    }
  }

  async until(holds: () => boolean): Promise<void> {
    for (let passedMs = 0; !holds(); passedMs += 100) {
      if (passedMs > 60_000) throw new Error(this.hosts.map(({ name, waiting }) => `${name}: ${waiting}`).join("; "));
      await this.run(100);
    }
  }

  #send(from: string, to: string, message: object): void {
    const text = JSON.stringify(message);
    const deliver = (): void => this.#handlers.get(to)?.(from, JSON.parse(text));
    for (const chance of [100, 300]) {
      const isSent = chance === 100 ? !this.random.chance(this.lost, 100) : this.random.chance(this.lost, chance);
      if (isSent) this.clock.setTimer(this.random.below(300), deliver);
    }
  }
}

async function chaos(seed: number, isForgetful = false): Promise<void> {
  const world = new World({ seed, joiners: 4, lost: 30, isForgetful });
  for (let step = 0; step < 30; step++) {
    const host = world.hosts[world.random.below(4)] as JoiningHost;
    if (!host.isAlive.value) world.start(host);
    else if (world.random.chance(1, 5)) world.crash(host);
    await world.run(200);
  }
  world.lost = 0;
  for (const host of world.hosts) if (!host.isAlive.value) world.start(host);
  await world.until(() => world.hosts.every(({ node }) => node > 0));
  expect(world.hosts.map(({ error }) => error)).toEqual(world.hosts.map(() => undefined));
  expect(new Set(world.hosts.map(({ node }) => node)).size).toBe(4);
  expect(world.registry).toHaveLength(5);
  for (const { disk, node } of world.hosts) {
    expect(await readKnownDirectory(disk)).toMatchObject({ identity: undefined, name: `n${node}` });
  }
}

describe("nodes join a cluster", () => {
  test("and get one number each, whatever is lost, repeated or late, and whenever their power fails", async () => {
    for (let seed = 1; seed <= 30; seed++) await chaos(seed);
  });

  test("these checks see a cluster that gives a node that asks again another number", async () => {
    const failed: number[] = [];
    for (let seed = 1; seed <= 10 && failed.length === 0; seed++)
      await chaos(seed, true).catch(() => failed.push(seed));
    expect(failed).toHaveLength(1);
  });

  test("a node waits for the one that it was told to ask, and says why", async () => {
    const world = new World({ seed: 1, joiners: 1 });
    const [host] = world.hosts as [JoiningHost];
    world.start(host, ["later:1"]);
    await world.run(5_000);
    expect(host.waiting).toContain("a cluster to join: later:1 (connect ECONNREFUSED)");
    world.addMember("later:1", 5);
    await world.until(() => host.node === 2);
  });

  test("a node does not choose between two clusters", async () => {
    const world = new World({ seed: 1, joiners: 1 });
    const [host] = world.hosts as [JoiningHost];
    world.addMember("other:1", 6);
    world.start(host, ["a:1", "other:1"]);
    await world.until(() => host.error !== undefined);
    expect(String(host.error)).toContain("a:1 and other:1 belong to different clusters");
  });
});

describe("quipu cluster init", () => {
  const all = ["host0", "host1", "host2"];

  function started(seeds: readonly string[], running = 3, seed = 1): [World, JoiningHost, JoiningHost, JoiningHost] {
    const world = new World({ seed, joiners: 3, lost: 10 });
    for (const host of world.hosts.slice(0, running)) world.start(host, seeds);
    return [world, ...(world.hosts as [JoiningHost, JoiningHost, JoiningHost])];
  }

  test("creates one cluster even if it runs on all nodes at once", async () => {
    for (let seed = 1; seed <= 5; seed++) {
      const [world, first] = started(all, 3, seed);
      await world.run(4_000);
      expect(first.waiting).toContain("quipu cluster init");
      await Promise.all(world.hosts.map((host) => world.init(host)));
      expect(world.hosts.filter(({ hasCreatedCluster }) => hasCreatedCluster)).toHaveLength(1);
    }
  });

  test("is refused while a node in --join is silent", async () => {
    const [world, first, , last] = started(all, 2);
    expect(await world.init(first)).toContain("host2 did not respond and may belong to a cluster");
    world.start(last, all);
    expect(await world.init(first)).toBe("created");
  });

  test("is refused if a node in --join has a cluster", async () => {
    const [world, first] = started(["host0", "a:1"], 1);
    expect(await world.init(first)).toContain("a:1 already belongs to cluster 000000000005");
  });

  test("is refused on a node without --join that its former cluster calls", async () => {
    const [world, first] = started([], 1);
    world.clock.setTimer(2_000, () => (first.caller = { name: "n2", cluster: 5, node: 2 }));
    expect(await world.init(first)).toContain("n2 of cluster 000000000005 expects a node at this address");
    expect(first.waiting).not.toContain("init");
  });

  test("is refused if a data directory remembers a cluster", async () => {
    const [world, first, second] = started(["a:1"], 1);
    await world.until(() => first.node > 0);
    world.crash(first);
    for (const host of world.hosts) world.start(host, all);
    expect(await world.init(first)).toContain("this node previously belonged to a cluster");
    expect(await world.init(second)).toContain("host0 previously belonged to a cluster");
  });

  test("is refused on a node that the others would not find", async () => {
    const [world, first, second] = started(["host0"]);
    expect(await world.init(second)).toContain("Run the command on host0");
    expect(await world.init(first)).toBe("created");
  });
});
