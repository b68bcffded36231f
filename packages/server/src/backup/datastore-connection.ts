/** Connects to a datastore without being a node of it: for a restore, an adoption, or a standby. */
import { drawCluster, type ImportOptions } from "@quipu/cluster";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import type { DatastoreUrl, ServiceSettings } from "../config/datastore-url.ts";
import { connectDatastore } from "../engines/connect-datastore.ts";

export interface DatastoreAccess {
  readonly datastore: DatastoreUrl;
  readonly service: ServiceSettings;
  /** Called with each new reason to wait for the datastore. */
  readonly onWaiting: (reason: string) => void;
  /** Default: that of QUIPU_ETCD_QUOTA_MEBIBYTES, or etcd's own default. */
  readonly etcdQuotaBytes?: number | undefined;
  /** Returns true if the waiting should end. */
  readonly isStopped?: () => boolean;
}

/** Runs `action` on a new connection, and closes that afterwards. */
export async function withConnection<Result>(
  { service: settings, onWaiting, isStopped = () => false, etcdQuotaBytes }: DatastoreAccess,
  action: (connection: ImportOptions) => Promise<Result>,
): Promise<Result> {
  const [clock, random] = [new NodeClock(), new CryptoRandom()];
  let last: string | undefined;
  const tell = ({ message }: Error): void => {
    if (message !== last) onWaiting(message);
    last = message;
  };
  // Only nodes compact etcd, because only they know whether the operator allows it.
  const quotaBytes = etcdQuotaBytes ?? (Number(process.env["QUIPU_ETCD_QUOTA_MEBIBYTES"]) || 2048) * 2 ** 20;
  const etcd = (): { quotaBytes: number; compactAfterMs: number } => ({ quotaBytes, compactAfterMs: 0 });
  const service = await connectDatastore({ settings, clock, log: silentLog, etcd });
  try {
    return await action({ service, clock, random, newCluster: drawCluster(random), isStopped, onWaiting: tell });
  } finally {
    await service.close();
  }
}
