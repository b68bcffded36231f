/** etcd and ZooKeeper for demo, tests and chaos: three members of each that is installed on this machine. */
import type { EngineName } from "@quipu/core";
import { etcdMissing, type LocalService, startEtcd, startZooKeeper, zooKeeperMissing } from "@quipu/processes";

export class Services {
  readonly endpoints: Partial<Record<EngineName, readonly string[]>> = {};
  /** Messages that explain which engines are skipped, and why. */
  readonly missing: string[] = [];
  readonly #services: Partial<Record<EngineName, LocalService>> = {};

  /** Starts three members of each installed service. */
  static async start(): Promise<Services> {
    const services = new Services();
    await Promise.all([
      services.#start("etcd", etcdMissing(), () => startEtcd({ members: 3 })),
      services.#start("zookeeper", zooKeeperMissing(), () => startZooKeeper({ members: 3 })),
    ]);
    return services;
  }

  /** Flags for nodes whose log may move to these services. */
  get settings(): readonly string[] {
    return Object.entries(this.endpoints).flatMap(([name, endpoints]) => [`--${name}-endpoints`, endpoints.join(",")]);
  }

  async stop(): Promise<void> {
    await Promise.all(Object.values(this.#services).map((service) => service.stop()));
  }

  /** Kills one member with kill -9, runs `meanwhile`, and starts the member again. */
  async withoutMember(engine: EngineName, member: number, meanwhile: () => Promise<void>): Promise<void> {
    const service = this.#services[engine];
    await service?.kill(member);
    await meanwhile();
    await service?.restart(member);
  }

  async #start(engine: EngineName, missing: string | undefined, start: () => Promise<LocalService>): Promise<void> {
    if (missing !== undefined) {
      this.missing.push(`${engine} is left out: ${missing}`);
      return;
    }
    const service = await start();
    this.#services[engine] = service;
    this.endpoints[engine] = service.endpoints;
  }
}
