/** Connects to a datastore without being a node of it: for a restore, an adoption, or a standby. */
import { drawCluster, type ImportOptions } from "@quipu/cluster";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import type { DatastoreUrl } from "../config/datastore-url.ts";
import type { ServiceSettings } from "../config/service-settings.ts";
import { ServiceEngines } from "../engines/service-engines.ts";

export interface DatastoreAccess {
  readonly datastore: DatastoreUrl;
  readonly service: ServiceSettings;
  /** Called with each new reason to wait for the datastore. */
  readonly onWaiting: (reason: string) => void;
  /** Returns true if the waiting should end. */
  readonly isStopped?: () => boolean;
}

/** Runs `action` on a new connection, and closes that afterwards. */
export async function withConnection<Result>(
  { datastore, service: settings, onWaiting, isStopped = () => false }: DatastoreAccess,
  action: (connection: ImportOptions) => Promise<Result>,
): Promise<Result> {
  const [clock, random] = [new NodeClock(), new CryptoRandom()];
  const services = new ServiceEngines({ settings, engine: undefined, clock, random, log: silentLog });
  let last: string | undefined;
  const tell = ({ message }: Error): void => {
    if (message !== last) onWaiting(message);
    last = message;
  };
  try {
    const service = await services.service(datastore.engine);
    return await action({ service, clock, random, newCluster: drawCluster(random), isStopped, onWaiting: tell });
  } finally {
    await services.close();
  }
}
