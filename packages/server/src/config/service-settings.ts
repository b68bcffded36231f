/** A node's settings for the etcd, ZooKeeper or PostgreSQL that stores a log. */
import { type EngineName, isServiceEngine, type ServiceEngineName } from "@quipu/core";
import type { CertificateFiles } from "@quipu/platform/tls/certificate-files";

export interface ServiceSettings {
  /**
   * The endpoints of the external engine that the node is started with. Without such an engine, they apply to each
   * service that has none in `endpointsOf`.
   */
  readonly endpoints: readonly string[] | undefined;
  /** The endpoints of other services to which the log may move. */
  readonly endpointsOf?: Partial<Record<ServiceEngineName, readonly string[] | undefined>>;
  readonly prefix: string | undefined;
  readonly user: { readonly name: string; readonly password: string } | undefined;
  /** The password for PostgreSQL, whose addresses already contain the user. */
  readonly password?: string | undefined;
  readonly tls: CertificateFiles | undefined;
}

/** Example endpoints, for errors about missing addresses. */
export const endpointExamples: Readonly<Record<ServiceEngineName, string>> = {
  etcd: "http://127.0.0.1:2379",
  zookeeper: "127.0.0.1:2181",
  postgresql: "postgres://user@127.0.0.1:5432/database",
};

/** Returns the endpoints of a service from a node's own settings, or undefined if there are none. */
export function endpointsOf(
  name: ServiceEngineName,
  { endpoints, endpointsOf: others }: ServiceSettings,
  engine: EngineName | undefined,
): readonly string[] | undefined {
  const isOfAnother = engine !== undefined && engine !== name && isServiceEngine(engine);
  return others?.[name] ?? (isOfAnother ? undefined : endpoints);
}

/** Normalizes an endpoint: `http://Etcd1:2379/` and `etcd1:2379` are equal. */
function locationText(endpoint: string): string {
  return endpoint
    .toLowerCase()
    .replace(/^[a-z]+:\/\//, "")
    .replace(/\/+$/, "");
}

/** Returns the `asked` endpoints as they are written in `own`. Undefined if any of them is not in `own`. */
export function amongOwn(own: readonly string[], asked: readonly string[]): readonly string[] | undefined {
  const locations = new Map(own.map((endpoint) => [locationText(endpoint), endpoint]));
  const found = asked.map((endpoint) => locations.get(locationText(endpoint)));
  return found.includes(undefined) ? undefined : (found as readonly string[]);
}
