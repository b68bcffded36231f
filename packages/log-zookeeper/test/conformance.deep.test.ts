/**
 * Runs the conformance suites of the datastore port and of loglets on ZooKeeper, with one server and with
 * three.
 */
import type { Loglet } from "@quipu/log";
import { externalServiceConformance, logletConformance } from "@quipu/log/testing";
import { afterAll, beforeAll, describe } from "vitest";
import { type LocalService, startZooKeeper, zooKeeperMissing } from "@quipu/processes";
import { closeServices, engineOf, newPrefix, openService } from "./harness.ts";

const missing = zooKeeperMissing();

for (const servers of [1, 3] as const) {
  const title = missing ?? (servers === 1 ? "one server" : "three servers");
  describe.skipIf(missing !== undefined)(`zookeeper: ${title}`, () => {
    let ensemble: LocalService;
    let clients = 0;
    /** Each client uses a different server, so one client's writes are read on another server. */
    const open = (prefix: string) =>
      openService({ endpoints: [ensemble.endpoints[clients++ % servers] as string], prefix, timeoutMs: 20_000 });
    beforeAll(async () => {
      ensemble = await startZooKeeper({ members: servers });
    }, 120_000);
    afterAll(() => ensemble.stop());

    externalServiceConformance("zookeeper", async () => {
      const prefix = newPrefix();
      return { open: async () => open(prefix), close: closeServices };
    });

    logletConformance("zookeeper", async () => {
      const prefix = newPrefix();
      const loglets: Loglet[] = [];
      const parameters = await engineOf(open(prefix)).prepare();
      const openLoglet = async (): Promise<Loglet> => {
        const loglet = await engineOf(open(prefix)).open(parameters);
        loglets.push(loglet);
        return loglet;
      };
      return {
        log: await openLoglet(),
        reopen: openLoglet,
        close: async () => {
          await Promise.all(loglets.map((loglet) => loglet.close()));
          await closeServices();
        },
      };
    });
  });
}
