/**
 * The URL in `--datastore`. Each form may list several servers, separated by commas:
 *
 *     postgres://user:password@host:5432/database?schema=quipu&sslmode=verify-full
 *     etcd://user:password@host:2379/prefix
 *     zookeeper://user:password@host:2181/prefix?allow-data-loss=true
 */
import { type DatastoreKind, invalidConfiguration } from "@quipu/core";
import type { PostgresqlServer } from "@quipu/log-postgresql";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import { parsePostgresUrl, postgresAccess, type PostgresUrl } from "./postgres-url.ts";
import { SecretList } from "./secret-list.ts";

export interface DatastoreUrl {
  readonly engine: DatastoreKind;
  /** The URL without its password, for messages. */
  readonly text: string;
  /** The servers of etcd or ZooKeeper, as `host:port`. */
  readonly endpoints: readonly string[];
  /** The schema in PostgreSQL, or the prefix of all keys. Undefined for the default. */
  readonly prefix: string | undefined;
  readonly user: string | undefined;
  readonly password: string | undefined;
  readonly postgres?: PostgresUrl;
  /** True if the operator accepts a release of etcd or ZooKeeper that can lose acknowledged changes. */
  readonly allowsDataLoss?: boolean;
}

/** What a client needs to connect to a datastore. */
export interface ServiceSettings extends Pick<DatastoreUrl, "engine" | "endpoints" | "prefix" | "allowsDataLoss"> {
  /** Only PostgreSQL can have a password without a name. */
  readonly login: { readonly name: string | undefined; readonly passwords: SecretList } | undefined;
  readonly tls: CertificateFiles | undefined;
  /** The servers of PostgreSQL. */
  readonly servers?: readonly PostgresqlServer[];
}

const schemes: Readonly<Record<string, { readonly engine: DatastoreKind; readonly port: number }>> = {
  etcd: { engine: "etcd", port: 2379 },
  zookeeper: { engine: "zookeeper", port: 2181 },
};

/** `URL` cannot parse a list of hosts. */
const urlPattern = /^([a-z]+):\/\/(?:([^:@/]*)(?::(.*))?@)?([^@/?#]+)(\/[^?#]*)?(?:\?([^#]*))?$/;
const hostPattern = /^(\[[0-9A-Fa-f:.]+\]|[\w.%-]+)(?::(\d{1,5}))?$/;

/** Throws INVALID_CONFIGURATION, whose message never shows the password. */
export function parseDatastoreUrl(url: string, where: string): DatastoreUrl {
  if (/^\s*postgres(?:ql)?:\/\//.test(url)) {
    const postgres = parsePostgresUrl(url, where);
    const { schema: prefix, user, password } = postgres.parameters;
    return { engine: "postgresql", text: postgres.text, endpoints: [], prefix, user, password, postgres };
  }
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
  const allowsDataLoss = query === "allow-data-loss=true";
  if (query !== "" && !allowsDataLoss)
    throw invalidConfiguration(`${where}: ${engine} URLs take no parameters but allow-data-loss=true`);
  return {
    ...(allowsDataLoss && { allowsDataLoss }),
    engine,
    text: `${scheme}://${user === undefined ? "" : `${user}@`}${hostList}${path}`,
    endpoints: hosts.map((host) => `${host?.[1]}:${host?.[2] ?? defaultPort}`),
    prefix: path.length > 1 ? path : undefined,
    user: decoded(user),
    password: decoded(password),
  };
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
  const postgres = url.postgres && postgresAccess(url.postgres, process.env, secrets.tls);
  const { password: text = (postgres ?? url).password, passwordFile: file, tls } = secrets;
  const setting = file === undefined ? "QUIPU_DATASTORE_PASSWORD" : "--datastore-password-file";
  const passwords =
    (file ?? text) === undefined ? undefined : new SecretList({ setting, file, text, parse: parsePassword });
  const { engine, endpoints, prefix, user: name } = url;
  if (engine !== "postgresql" && (name === undefined) !== (passwords === undefined))
    throw invalidConfiguration(`logging in to ${engine} requires both a user in the URL and QUIPU_DATASTORE_PASSWORD`);
  const settings = { engine, endpoints, prefix, login: passwords && { name, passwords } };
  if (postgres !== undefined) return { ...settings, tls: postgres.tls, servers: postgres.servers };
  const required = { certificate: false, ca: true };
  const files = tls === undefined ? undefined : new CertificateFiles(tls, "--datastore-tls", required);
  return { ...settings, tls: files, ...(url.allowsDataLoss === true && { allowsDataLoss: true }) };
}
