/**
 * Runs the conformance suites on PostgreSQL: that of the datastore port, and that of loglets, also under a
 * virtual log.
 */
import { type Loglet, openVirtualLog } from "@quipu/log";
import { externalServiceConformance, logletConformance } from "@quipu/log/testing";
import {
  type PgBouncer,
  pgBouncerMissing,
  type Postgres,
  postgresMissing,
  startPgBouncer,
  startPostgres,
} from "@quipu/processes";
import { afterAll, beforeAll, describe } from "vitest";
import { makeNode, newSchema } from "./harness.ts";

for (const kind of ["one server", "with a synchronous standby", "through PgBouncer in transaction mode"] as const) {
  const hasBouncer = kind.startsWith("through");
  const missing = postgresMissing() ?? (hasBouncer ? pgBouncerMissing() : undefined);
  const title = missing ?? kind;
  describe.skipIf(missing !== undefined)(`postgresql: ${title}`, () => {
    let server: Postgres;
    let bouncer: PgBouncer | undefined;
    beforeAll(async () => {
      server = await startPostgres({ hasReplica: kind === "with a synchronous standby" });
      bouncer = hasBouncer ? await startPgBouncer(server.ports[0] ?? 0) : undefined;
    }, 120_000);
    afterAll(async () => {
      await bouncer?.stop();
      await server?.stop();
    });
    const endpoints = (): readonly string[] =>
      bouncer === undefined ? server.endpoints : [`postgres://postgres@127.0.0.1:${bouncer.port}/postgres`];

    externalServiceConformance("postgresql", async () => {
      const schema = newSchema();
      return {
        open: async () => makeNode({ endpoints: endpoints(), schema }).service,
        close: async () => undefined,
      };
    });

    logletConformance("postgresql", async () => {
      const options = { endpoints: endpoints(), schema: newSchema() };
      let node = makeNode(options);
      const parameters = await node.engine.prepare();
      let log: Loglet = await node.engine.open(parameters);
      const close = async (): Promise<void> => {
        await log.close();
        await node.service.close();
      };
      return {
        log,
        reopen: async () => {
          await close();
          node = makeNode(options);
          log = await node.engine.open(parameters);
          return log;
        },
        close,
      };
    });

    logletConformance("virtual log over postgresql", async () => {
      const options = { endpoints: endpoints(), schema: newSchema() };
      const open = async () => {
        const { service, engine } = makeNode(options);
        const engines = { postgresql: engine };
        const place = { metadata: service.registers, key: "chain" };
        const log = await openVirtualLog({ ...place, engines, initialEngine: "postgresql" });
        return {
          log,
          close: async () => {
            await log.close();
            await service.close();
          },
        };
      };
      let opened = await open();
      return {
        log: opened.log,
        reopen: async () => {
          await opened.close();
          opened = await open();
          return opened.log;
        },
        close: () => opened.close(),
      };
    });
  });
}
