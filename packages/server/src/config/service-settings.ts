/** A node's settings for the etcd, ZooKeeper or PostgreSQL that stores a log. */
import { type EngineName, isServiceEngine, QuipuError, type ServiceEngineName, serviceEngineNames } from "@quipu/core";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";

export interface ServiceSettings {
  /**
   * The endpoints of the external engine that the node is started with. Without such an engine, they apply to each
   * service that has none in `endpointsOf`.
   */
  readonly endpoints: readonly string[] | undefined;
  /** The endpoints of other services to which the log may move. */
  readonly endpointsOf?: Partial<Record<ServiceEngineName, readonly string[]>>;
  readonly prefix: string | undefined;
  readonly user: { readonly name: string; readonly password: string } | undefined;
  /** The password for PostgreSQL, whose addresses already contain the user. */
  readonly password?: string | undefined;
  readonly tls: CertificateFiles | undefined;
  /** The limits on the use of etcd. If absent, the defaults of `@quipu/log-etcd` apply. */
  readonly etcd?: { readonly quotaBytes: number; readonly compactAfterMs: number };
}

type ServiceSettingName =
  | "endpoints"
  | `${ServiceEngineName}-endpoints`
  | "engine-prefix"
  | "engine-user"
  | "engine-password"
  | "engine-tls";

/** Example endpoints, for errors about missing addresses. */
export const endpointExamples: Readonly<Record<ServiceEngineName, string>> = {
  etcd: "http://127.0.0.1:2379",
  zookeeper: "127.0.0.1:2181",
  postgresql: "postgres://user@127.0.0.1:5432/database",
};

/**
 * Reads the settings of external services. Throws INVALID_CONFIGURATION for a user without a password, a certificate
 * without a key, or the reverse.
 */
export function readServiceSettings(read: (name: ServiceSettingName) => string | undefined): ServiceSettings {
  let password = read("engine-password");
  const list = (setting: "endpoints" | `${ServiceEngineName}-endpoints`): readonly string[] | undefined => {
    const endpoints = read(setting)
      ?.split(",")
      .map((each) => each.trim())
      .filter((each) => each !== "");
    if (endpoints?.length === 0) throw refuse(`--${setting} is empty: expected host:port,host:port,...`);
    return endpoints?.map((endpoint) => {
      const parts = withoutPassword(endpoint);
      password ??= parts.password;
      return parts.endpoint;
    });
  };
  const endpoints = list("endpoints");
  const endpointsOfEach = Object.fromEntries(
    serviceEngineNames.flatMap((name) => {
      const own = list(`${name}-endpoints`);
      return own === undefined ? [] : [[name, own]];
    }),
  );
  const name = read("engine-user");
  const hasPostgres = [endpoints, endpointsOfEach["postgresql"]].flat().some((each) => each?.startsWith("postgres"));
  if (name !== undefined && password === undefined) throw refuse("--engine-user also needs QUIPU_ENGINE_PASSWORD");
  if (name === undefined && password !== undefined && !hasPostgres) {
    throw refuse("QUIPU_ENGINE_PASSWORD also needs --engine-user");
  }
  const tls = read("engine-tls");
  return {
    endpoints,
    ...(Object.keys(endpointsOfEach).length === 0 ? {} : { endpointsOf: endpointsOfEach }),
    prefix: read("engine-prefix"),
    user: name === undefined || password === undefined ? undefined : { name, password },
    ...(hasPostgres && password !== undefined ? { password } : {}),
    tls: tls === undefined ? undefined : new CertificateFiles(tls, "--engine-tls", { certificate: false, ca: true }),
  };
}

/**
 * Splits the password off a PostgreSQL address, where many people put it. It must not end up in the log's chain or in
 * messages.
 */
function withoutPassword(endpoint: string): { readonly endpoint: string; readonly password?: string } {
  const url = /^postgres(?:ql)?:/.test(endpoint) && URL.canParse(endpoint) ? new URL(endpoint) : undefined;
  if (url === undefined || url.password === "") return { endpoint };
  const password = decodeURIComponent(url.password);
  url.password = "";
  return { endpoint: url.href, password };
}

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
function placeText(endpoint: string): string {
  return endpoint
    .toLowerCase()
    .replace(/^[a-z]+:\/\//, "")
    .replace(/\/+$/, "");
}

/** Returns the `asked` endpoints as they are written in `own`. Undefined if any of them is not in `own`. */
export function amongOwn(own: readonly string[], asked: readonly string[]): readonly string[] | undefined {
  const places = new Map(own.map((endpoint) => [placeText(endpoint), endpoint]));
  const found = asked.map((endpoint) => places.get(placeText(endpoint)));
  return found.includes(undefined) ? undefined : (found as readonly string[]);
}

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message);
}
