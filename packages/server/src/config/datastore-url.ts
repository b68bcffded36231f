/**
 * The URL in `--datastore`. Each form may list several servers, separated by commas:
 *
 *     postgres://user:password@host:5432/database?schema=quipu&sslmode=verify-full
 *     etcd://user:password@host:2379/prefix
 *     zookeeper://user:password@host:2181/prefix
 */
import type { DatastoreKind } from "@quipu/core";
import {
  CertificateFiles,
  type CertificatePaths,
  certificatesInDirectory,
} from "@quipu/platform/tls/certificate-files";
import { SecretList } from "./secret-list.ts";
import { invalidConfiguration } from "./value-types.ts";

export interface DatastoreUrl {
  readonly engine: DatastoreKind;
  /** The URL without its password, for messages. */
  readonly text: string;
  /** The servers, in the form that the engine's client takes. They have no password. */
  readonly endpoints: readonly string[];
  /** The schema in PostgreSQL, or the prefix of all keys. Undefined for the default. */
  readonly prefix: string | undefined;
  readonly user: string | undefined;
  readonly password: string | undefined;
  /** The files in `sslrootcert`, `sslcert` and `sslkey`. The endpoints lack these parameters. */
  readonly certificates: CertificatePaths;
}

/** What a client needs to connect to a datastore. */
export interface ServiceSettings extends Pick<DatastoreUrl, "engine" | "endpoints" | "prefix"> {
  /** Only PostgreSQL can have a password without a name. */
  readonly login: { readonly name: string | undefined; readonly passwords: SecretList } | undefined;
  readonly tls: CertificateFiles | undefined;
}

const schemes: Readonly<Record<string, { readonly engine: DatastoreKind; readonly port: number }>> = {
  postgres: { engine: "postgresql", port: 5432 },
  postgresql: { engine: "postgresql", port: 5432 },
  etcd: { engine: "etcd", port: 2379 },
  zookeeper: { engine: "zookeeper", port: 2181 },
};

/** `URL` cannot parse a list of hosts. */
const urlPattern = /^([a-z]+):\/\/(?:([^:@/]*)(?::(.*))?@)?([^@/?#]+)(\/[^?#]*)?(?:\?([^#]*))?$/;
const certificateParameters = { ca: "sslrootcert", certificate: "sslcert", key: "sslkey" } as const;
const hostPattern = /^(\[[0-9A-Fa-f:.]+\]|[\w.%-]+)(?::(\d{1,5}))?$/;

/** Throws INVALID_CONFIGURATION, whose message never shows the password. */
export function parseDatastoreUrl(url: string, where: string): DatastoreUrl {
  const [, scheme = "", user, password, hostList = "", path = "", query = ""] = urlPattern.exec(url.trim()) ?? [];
  const { engine, port: defaultPort } = (Object.hasOwn(schemes, scheme) ? schemes[scheme] : undefined) ?? {};
  const hosts = hostList.split(",").map((host) => hostPattern.exec(host));
  if (engine === undefined || hosts.includes(null)) {
    const forms = "postgres://user@host/database, etcd://host:2379 or zookeeper://host:2181";
    throw invalidConfiguration(`${where} is not a datastore URL: expected ${forms}`);
  }
  const decoded = (part: string | undefined): string | undefined => {
    try {
      return part === undefined || part === "" ? undefined : decodeURIComponent(part);
    } catch {
      throw invalidConfiguration(`${where}: encode % in the user name or password as %25`);
    }
  };
  const servers = hosts.map((host) => `${host?.[1]}:${host?.[2] ?? defaultPort}`);
  const login = user === undefined ? "" : `${user}@`;
  const common = {
    engine,
    text: `${scheme}://${login}${hostList}${path}`,
    user: decoded(user),
    password: decoded(password),
  };
  if (engine !== "postgresql") {
    if (query !== "") throw invalidConfiguration(`${where}: ${engine} URLs take no parameters`);
    return { ...common, endpoints: servers, prefix: path.length > 1 ? path : undefined, certificates: {} };
  }
  // As in libpq, a plus sign is no space.
  const parameters = new URLSearchParams(query.replaceAll("+", "%2B"));
  const secret = parameters.get("password") || common.password;
  parameters.delete("password");
  const prefix = parameters.get("schema") ?? undefined;
  parameters.delete("schema");
  const certificates: Record<string, string> = {};
  for (const [part, name] of Object.entries(certificateParameters)) {
    const file = parameters.get(name);
    if (file !== null && parameters.get("sslmode") !== "disable") certificates[part] = file;
    parameters.delete(name);
  }
  const text = prefix === undefined ? common.text : `${common.text}?schema=${prefix}`;
  const rest = parameters.size === 0 ? "" : `?${parameters.toString()}`;
  const endpoints = servers.map((server) => `postgres://${login}${server}${path}${rest}`);
  return { ...common, password: secret, text, endpoints, prefix, certificates };
}

function parsePassword(line: string, where: string): string {
  if (line === "") throw invalidConfiguration(`${where}: the password is empty`);
  return line;
}

/** The values of `datastore-password`, `datastore-password-file` and `datastore-tls`. */
interface DatastoreSecrets {
  readonly password?: string | undefined;
  readonly passwordFile?: string | undefined;
  readonly tls?: string | undefined;
}

/** Returns the settings for connecting to a datastore. */
export function datastoreSettings(url: DatastoreUrl, secrets: DatastoreSecrets = {}): ServiceSettings {
  const { password: text = url.password, passwordFile: file, tls } = secrets;
  const setting = file === undefined ? "QUIPU_DATASTORE_PASSWORD" : "--datastore-password-file";
  const passwords =
    (file ?? text) === undefined ? undefined : new SecretList({ setting, file, text, parse: parsePassword });
  const { engine, endpoints, prefix, user: name } = url;
  if (engine !== "postgresql" && (name === undefined) !== (passwords === undefined))
    throw invalidConfiguration(`logging in to ${engine} requires both a user in the URL and QUIPU_DATASTORE_PASSWORD`);
  return {
    engine,
    endpoints,
    prefix,
    login: passwords && { name, passwords },
    tls: certificatesOf(url, tls),
  };
}

/** The files in the URL take precedence over those in the directory. */
function certificatesOf({ certificates }: DatastoreUrl, directory: string | undefined): CertificateFiles | undefined {
  const paths = { ...(directory !== undefined && certificatesInDirectory(directory)), ...certificates };
  if (Object.keys(paths).length === 0) return undefined;
  if ((paths.certificate === undefined) !== (paths.key === undefined))
    throw invalidConfiguration("--datastore: a client certificate requires both sslcert and sslkey");
  const setting = Object.keys(certificates).length === 0 ? "--datastore-tls" : "--datastore";
  return new CertificateFiles(paths, setting, { certificate: certificates.certificate !== undefined, ca: true });
}
