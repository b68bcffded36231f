/** The three datastores, for tests that run on each of them. Their servers end with the test. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import {
  etcdMissing,
  type LocalService,
  postgresMissing,
  startEtcd,
  startPostgres,
  startZooKeeper,
  zooKeeperMissing,
} from "@quipu/processes";
import { onTestFinished, test } from "vitest";
import { timeoutMs } from "./datastore-processes.ts";

export interface Service {
  readonly servers: Pick<LocalService, "goBackAfter">;
  /** Returns the URL of a schema or a prefix. */
  urlOf(place: string): string;
  /** Copies the data with the usual tools of the service, while clients write. */
  copy(): Promise<Pick<Service, "urlOf"> & { readonly hasSameFingerprint?: true }>;
}

export async function untilTestEnds<Servers extends Pick<LocalService, "stop">>(
  starting: Promise<Servers>,
): Promise<Servers> {
  const servers = await starting;
  onTestFinished(() => servers.stop());
  return servers;
}

async function postgresql(): Promise<Service> {
  const servers = await untilTestEnds(startPostgres());
  const [url = ""] = servers.endpoints;
  const drill = url.replace(/postgres$/, "drill");
  const dump = `psql -qc 'CREATE DATABASE drill' ${url} && pg_dump ${url} | psql -q ${drill}`;
  const copy = async (): ReturnType<Service["copy"]> => {
    await promisify(execFile)("sh", ["-c", dump]);
    return { urlOf: (place) => `${drill}?schema=${place}` };
  };
  return { servers, urlOf: (place) => `${url}?schema=${place}`, copy };
}

async function etcd(copyOf?: string): Promise<Service> {
  const servers = await untilTestEnds(startEtcd({ copyOf }));
  const urlOf = (place: string): string => `etcd://127.0.0.1:${servers.ports[0]}/${place}`;
  return { servers, urlOf, copy: () => etcd(servers.endpoints[0]) };
}

async function zooKeeper(copyOf?: LocalService): Promise<Service> {
  const servers = await untilTestEnds(startZooKeeper({ copyOf }));
  const urlOf = (place: string): string => `zookeeper://127.0.0.1:${servers.ports[0]}/${place}?allow-data-loss=true`;
  return { servers, urlOf, copy: async () => ({ ...(await zooKeeper(servers)), hasSameFingerprint: true }) };
}

const services = [
  { name: "PostgreSQL", missing: postgresMissing(), start: postgresql },
  { name: "etcd", missing: etcdMissing(), start: etcd },
  { name: "ZooKeeper", missing: zooKeeperMissing(), start: zooKeeper },
];

/** Defines a test for each service. */
export function testInEach(title: string, body: (service: Service) => Promise<void>): void {
  for (const { name, missing, start } of services)
    test.skipIf(missing !== undefined)(`${name}: ${title}`, { timeout: 5 * timeoutMs }, () => start().then(body));
}
