/** Runs the conformance suite of the datastore port on etcd. */
import { externalServiceConformance } from "@quipu/log/testing";
import { afterAll, beforeAll, describe } from "vitest";
import { etcdMissing, type LocalService, startEtcd } from "@quipu/processes";
import { makeNode } from "./harness.ts";

describe.skipIf(etcdMissing() !== undefined)("etcd", () => {
  let members: LocalService;
  let prefixes = 0;
  beforeAll(async () => {
    members = await startEtcd();
  });
  afterAll(() => members.stop());
  externalServiceConformance("etcd", async () => {
    const prefix = `/port/${prefixes++}/`;
    return {
      open: async () => makeNode({ endpoints: members.endpoints, prefix }).service,
      close: async () => undefined,
    };
  });
});
