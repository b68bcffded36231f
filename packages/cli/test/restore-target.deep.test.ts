/** The datastore into which `quipu restore` writes. */
import { postgresMissing, startPostgres } from "@quipu/processes";
import { withConnection } from "quipudb/backup/datastore-connection";
import { assert, expect, onTestFinished, test } from "vitest";
import { datastoreOf, openTarget } from "../src/commands/restore-target.ts";

test.skipIf(postgresMissing() !== undefined)("is claimed before the replay, so that no node starts there", async () => {
  const postgres = await startPostgres({});
  onTestFinished(() => postgres.stop());
  const flags = { datastore: postgres.endpoints[0] ?? "" };
  const [access, target] = [datastoreOf(flags), await openTarget(flags)];
  assert(access !== undefined);
  const restoring = target.fill(async () => {
    const root = await withConnection(access, ({ service }) => service.registers.get("cluster"));
    throw new Error(new TextDecoder().decode(root?.value));
  });
  await expect(restoring).rejects.toThrow('"phase":"importing"');
});
