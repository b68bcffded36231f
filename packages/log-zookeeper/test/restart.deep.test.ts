/** Members of an ensemble that do not start with the data that a kill -9 has left. */
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { lsn } from "@quipu/core";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { type LocalService, startZooKeeper, zooKeeperLeader, zooKeeperMissing } from "@quipu/processes";
import { bytes, closeServices, newPrefix, openService, text } from "./harness.ts";

const missing = zooKeeperMissing();

describe.skipIf(missing !== undefined)(`zookeeper, restarts${missing === undefined ? "" : `: ${missing}`}`, () => {
  let ensemble: LocalService;
  beforeAll(async () => {
    ensemble = await startZooKeeper({ members: 3 });
  }, 120_000);
  beforeEach(() => ensemble.restore());
  afterEach(closeServices);
  afterAll(() => ensemble.stop());

  const epochFile = (member: number): string =>
    path.join(ensemble.directory, `${member + 1}`, "version-2", "currentEpoch");

  test("killed before it noted the epoch of its data, a member keeps the data", async () => {
    const leader = await zooKeeperLeader(ensemble);
    const [member, behind] = [(leader + 1) % 3, (leader + 2) % 3] as const;
    const prefix = newPrefix();
    const endpoints = [leader, member].map((server) => ensemble.endpoints[server] as string);
    const service = openService({ endpoints, prefix });
    await service.createLog("a");
    const log = await service.openLog("a");
    await ensemble.kill(behind);
    await log.append(await log.head(), bytes("acknowledged"), lsn(2));
    await Promise.all([ensemble.kill(leader), ensemble.kill(member)]);

    const epoch = Number(readFileSync(epochFile(member), "utf8"));
    writeFileSync(epochFile(member), `${epoch - 1}`);
    // Of these two, only the member with the wrong epoch has the batch.
    await Promise.all([ensemble.restart(member), ensemble.restart(behind)]);
    const others = openService({ endpoints: [ensemble.endpoints[behind] as string], prefix, timeoutMs: 20_000 });
    expect((await (await others.openLog("a")).read(1, 100)).map(text)).toEqual(["acknowledged"]);
  });

  test("a member with damaged data does not start, and the error has ZooKeeper's reason", async () => {
    await ensemble.kill(0);
    const epoch = readFileSync(epochFile(0), "utf8");
    writeFileSync(epochFile(0), "damaged");
    await expect(ensemble.restart(0)).rejects.toThrow(
      /^ZooKeeper 1 exited with code 1\n[^]*Found damaged in .*currentEpoch/,
    );
    expect(readFileSync(epochFile(0), "utf8")).toBe("damaged");
    writeFileSync(epochFile(0), epoch);
  });

  test("after restore, killed and paused members serve again", async () => {
    await ensemble.kill(0);
    ensemble.pause(1);
    await ensemble.restore();
    const prefix = newPrefix();
    for (const endpoint of ensemble.endpoints) {
      const service = openService({ endpoints: [endpoint], prefix, timeoutMs: 20_000 });
      expect(await service.registers.get("a")).toBeUndefined();
    }
  });
});
