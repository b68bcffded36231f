/** A node's settings for the etcd, ZooKeeper or PostgreSQL that stores a log. */
import { QuipuError } from "@quipu/core";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import { type EngineName, isServiceEngine, type ServiceEngineName, serviceEngineNames } from "./engine-names.ts";

export interface ServiceSettings {
  /**
   * Endpoints of the engine that the node is started with. Without such an engine, of each service that has none in
   * `endpointsOf`.
   */
  readonly endpoints: readonly string[] | undefined;
  /** Endpoints of services to which the log may also move. */
  readonly endpointsOf?: Partial<Record<ServiceEngineName, readonly string[]>>;
  readonly prefix: string | undefined;
  readonly user: { readonly name: string; readonly password: string } | undefined;
  /** For PostgreSQL, whose addresses contain the user. */
  readonly password?: string | undefined;
  readonly tls: CertificateFiles | undefined;
  /** Limits on the use of etcd. Absent: the defaults of `@quipu/log-etcd`. */
  readonly etcd?: { readonly quotaBytes: number; readonly compactAfterMs: number };
}

type ServiceSettingName =
  | "endpoints"
  | `${ServiceEngineName}-endpoints`
  | "engine-prefix"
  | "engine-user"
  | "engine-password"
  | "engine-tls";

/** For errors about missing addresses. */
export const endpointExamples: Readonly<Record<ServiceEngineName, string>> = {
  etcd: "http://127.0.0.1:2379",
  zookeeper: "127.0.0.1:2181",
  postgresql: "postgres://user@127.0.0.1:5432/database",
};

/** Throws INVALID_CONFIGURATION for a user without password, a certificate without key, or the reverse. */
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
 * Splits the password off an address of PostgreSQL, where many write it. It must not get into the chain of the log, nor into
 * messages.
 */
function withoutPassword(endpoint: string): { readonly endpoint: string; readonly password?: string } {
  const url = /^postgres(?:ql)?:/.test(endpoint) && URL.canParse(endpoint) ? new URL(endpoint) : undefined;
  if (url === undefined || url.password === "") return { endpoint };
  const password = decodeURIComponent(url.password);
  url.password = "";
  return { endpoint: url.href, password };
}

/** The endpoints of a service in a node's own settings; undefined if it has none there. */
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

/** The endpoints of `own` that are in `asked`, written as in `own`; undefined if `asked` contains others too. */
export function amongOwn(own: readonly string[], asked: readonly string[]): readonly string[] | undefined {
  const places = new Map(own.map((endpoint) => [placeText(endpoint), endpoint]));
  const found = asked.map((endpoint) => places.get(placeText(endpoint)));
  return found.includes(undefined) ? undefined : (found as readonly string[]);
}

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message);
}
