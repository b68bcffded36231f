/** The datastore of a standby with `--datastore`. It stays empty until the promotion imports the standby's copy into it. */
import { mkdir, rm } from "node:fs/promises";
import path from "node:path";
import { restoreStates, type StandbyDirectory } from "@quipu/backup";
import { checkImport, importCluster, requireRoom, reserveImport } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { ThreadedStore } from "@quipu/platform/ports/threaded-store";
import { type DatastoreAccess, withConnection } from "../backup/datastore-connection.ts";
import type { RuntimeOptions } from "../runtime/runtime-start.ts";

export interface DatastoreTarget extends Required<Pick<StandbyDirectory, "restore" | "checkTarget">> {
  /** True if a standby with these flags was promoted. Rejects if the datastore is away, or has another cluster. */
  hasPromoted(): Promise<boolean>;
}

/**
 * Returns undefined if the standby has no datastore. `copy` is the directory of its files, and `release` gives up the
 * lock on its data directory.
 */
export function datastoreTargetOf(
  { configuration, log, closers, settings }: RuntimeOptions,
  endpoints: readonly string[],
  copy: string,
  release: () => Promise<void>,
): DatastoreTarget | undefined {
  const { datastore, service } = configuration;
  if (datastore === undefined || service === undefined) return undefined;
  let isClosed = false;
  closers.add("the wait for the datastore", () => void (isClosed = true));
  const onWaiting = (reason: string): void => log.warn({}, `waiting for the datastore: ${reason}`);
  const access: DatastoreAccess = { datastore, service, onWaiting, isStopped: () => isClosed, etcd: settings?.etcd };
  const standbyOf = endpoints.join();
  const hasPromoted = async (): Promise<boolean> =>
    (await withConnection(access, (connection) => checkImport(connection.service, standbyOf))) !== undefined;
  return {
    hasPromoted,
    async checkTarget(bytes) {
      try {
        if (await hasPromoted())
          throw new QuipuError(
            "ABORTED",
            "another standby was promoted into it. Restart this server to join that cluster",
          );
        await withConnection(access, async (connection) => {
          await connection.service.checkFounding?.();
          await requireRoom(connection.service, bytes);
        });
      } catch (error) {
        if (!(error instanceof QuipuError)) throw error;
        throw new QuipuError(
          "ABORTED",
          `this standby was not promoted because of a problem with its datastore: ${error.message}`,
        );
      }
      await withConnection(access, (connection) => reserveImport({ ...connection, standbyOf }));
    },
    async restore(backup, skip, isComplete) {
      const scratch = path.join(copy, "import");
      await rm(scratch, { recursive: true, force: true });
      await mkdir(scratch);
      const store = new ThreadedStore(scratch);
      try {
        return await withConnection(access, async (connection) => {
          const restored = await restoreStates({ ...connection, store, backup, skip, isComplete });
          const id = await importCluster({ ...connection, standbyOf }, restored);
          await release();
          return { ...restored.report, cluster: id };
        });
      } finally {
        await store.close();
      }
    },
  };
}
