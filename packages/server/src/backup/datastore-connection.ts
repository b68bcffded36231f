/** Connects to a datastore without being a node of it: for a restore, an adoption, or a standby. */
import { drawCluster, type ImportOptions } from "@quipu/cluster";
import type { EtcdLimits } from "@quipu/log-etcd";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import type { DatastoreUrl, ServiceSettings } from "../config/datastore-url.ts";
import { settings as rows, variableOf } from "../config/settings.ts";
import { connectDatastore } from "../engines/connect-datastore.ts";

export interface DatastoreAccess {
  readonly datastore: DatastoreUrl;
  readonly service: ServiceSettings;
  /** Called with each new reason to wait for the datastore. */
  readonly onWaiting: (reason: string) => void;
  /** Default: those of QUIPU_ETCD_QUOTA_MEBIBYTES and QUIPU_ETCD_HISTORY_SECONDS. */
  readonly etcd?: EtcdLimits | undefined;
  /** Returns true if the waiting should end. */
  readonly isStopped?: () => boolean;
}

/** Runs `action` on a new connection, and closes that afterwards. */
export async function withConnection<Result>(
  { service: settings, onWaiting, isStopped = () => false, etcd = etcdLimitsOfEnvironment() }: DatastoreAccess,
  action: (connection: ImportOptions) => Promise<Result>,
): Promise<Result> {
  const [clock, random] = [new NodeClock(), new CryptoRandom()];
  let last: string | undefined;
  const tell = ({ message }: Error): void => {
    if (message !== last) onWaiting(message);
    last = message;
  };
  const service = await connectDatastore({ settings, clock, log: silentLog, etcd: () => etcd, isTool: true });
  try {
    return await action({ service, clock, random, newCluster: drawCluster(random), isStopped, onWaiting: tell });
  } finally {
    await service.close();
  }
}

/** Throws INVALID_CONFIGURATION for a value that a node would refuse. */
function etcdLimitsOfEnvironment(): EtcdLimits {
  const read = (name: "etcd-quota-mebibytes" | "etcd-history-seconds", unit: number): number | undefined => {
    const variable = variableOf(name);
    const text = process.env[variable] ?? "";
    return text === "" ? undefined : Number(rows[name].type(text, variable)) * unit;
  };
  return { quotaBytes: read("etcd-quota-mebibytes", 2 ** 20), compactAfterMs: read("etcd-history-seconds", 1000) };
}
