/** A fixture of nodes that bootstrap or join a cluster, with simulated disks and a clock that the test controls. */
import { type Random, SeededRandom } from "@quipu/core";
import { ManualClock } from "@quipu/shard/testing";
import { SimulatedDisk, storeOn } from "@quipu/simulator";
import { clockOfProcess } from "@quipu/simulator/testing";
import type { StateStore } from "@quipu/store";
import { type BootstrapLink } from "../src/metadata/bootstrap-messages.ts";
import { type ClusterMembership, BootstrapResponder, prepareCluster } from "../src/mod.ts";

const delayMsMax = 50;
const complete = (action: () => void): void => queueMicrotask(action);

interface Incarnation {
  alive: boolean;
  handler: ((from: string, message: unknown) => void) | undefined;
}

export class BootstrapHost {
  readonly name: string;
  disk: SimulatedDisk;
  incarnation: Incarnation | undefined;
  membership: ClusterMembership | undefined;
  error: unknown;
  waiting = "";

  constructor(name: string, seed: number) {
    this.name = name;
    this.disk = new SimulatedDisk({ random: new SeededRandom(seed), complete });
  }

  get store(): StateStore {
    return storeOn(this.disk);
  }
}

export interface BootstrapWorldOptions {
  readonly seed: number;
  readonly names: readonly string[];
}

export class BootstrapWorld {
  readonly clock = new ManualClock();
  readonly random: Random;
  readonly hosts: readonly BootstrapHost[];
  readonly #options: BootstrapWorldOptions;
  #seed: number;

  constructor(options: BootstrapWorldOptions) {
    this.#options = options;
    this.random = new SeededRandom(options.seed);
    this.#seed = options.seed * 1_000;
    this.hosts = options.names.map((name, index) => new BootstrapHost(name, options.seed * 10 + index));
  }

  host(name: string): BootstrapHost {
    return this.hosts.find((host) => host.name === name) as BootstrapHost;
  }

  start(host: BootstrapHost, names: readonly string[] = this.#options.names): void {
    const incarnation: Incarnation = { alive: true, handler: undefined };
    host.incarnation = incarnation;
    host.membership = undefined;
    host.error = undefined;
    const link = this.#link(host, incarnation, names);
    void prepareCluster({
      disk: host.disk,
      store: host.store,
      clock: clockOfProcess(this.clock, incarnation),
      random: new SeededRandom(this.#seed++),
      link,
      onFatal: (error) => (host.error = error),
      onWaiting: (text) => (host.waiting = text),
    }).then(
      (membership) => {
        if (!incarnation.alive) return;
        host.membership = membership;
        const numberOf = (name: string): number | undefined => {
          const index = this.#options.names.indexOf(name);
          return index < 0 ? undefined : index + 1;
        };
        // A joining node has nothing of the cluster on its disk until it has started.
        if (membership.origin !== "joined") new BootstrapResponder({ link, cluster: membership.cluster, numberOf });
      },
      (error: unknown) => {
        if (incarnation.alive) host.error = error;
      },
    );
  }

  crash(host: BootstrapHost): void {
    if (host.incarnation !== undefined) host.incarnation.alive = false;
    host.incarnation = undefined;
    host.membership = undefined;
    host.disk = host.disk.crash("random");
  }

  wipe(host: BootstrapHost): void {
    this.crash(host);
    const fresh = new BootstrapHost(host.name, this.#seed++);
    host.disk = fresh.disk;
  }

  async run(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 25) {
      this.clock.advance(25);
      await this.clock.settle();
    }
  }

  async until(holds: () => boolean, withinMs = 30_000): Promise<void> {
    for (let passedMs = 0; !holds(); passedMs += 100) {
      const states = (): string => this.hosts.map(({ name, waiting }) => `${name}: ${waiting}`).join("; ");
      if (passedMs >= withinMs) throw new Error(`not within ${withinMs} ms: ${states()}`);
      await this.run(100);
    }
  }

  #link(host: BootstrapHost, incarnation: Incarnation, names: readonly string[]): BootstrapLink {
    return {
      name: host.name,
      names,
      onMessage: (handler) => void (incarnation.handler = handler),
      send: (to, message) => {
        if (!incarnation.alive) return;
        const text = JSON.stringify(message);
        this.clock.setTimer(this.random.below(delayMsMax), () => {
          this.host(to)?.incarnation?.handler?.(host.name, JSON.parse(text));
        });
      },
    };
  }
}
