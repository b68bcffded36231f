/**
 * PostgreSQL's connection URLs and `PG*` variables, for the datastore and all connectors. Each parameter means what it
 * means to libpq, or is refused. https://www.postgresql.org/docs/current/libpq-connect.html
 */
import { existsSync } from "node:fs";
import { userInfo } from "node:os";
import path from "node:path";
import { invalidConfiguration, isLoopback } from "@quipu/core";
import type { PostgresqlServer, SslMode } from "@quipu/log-postgresql";
import {
  CertificateFiles,
  type CertificatePaths,
  certificatesInDirectory,
} from "@quipu/platform/tls/certificate-files";

type Environment = Readonly<Record<string, string | undefined>>;
type Parameters = Readonly<Record<string, string | undefined>>;

export interface PostgresUrl {
  /** The URL without its password and parameters, except for `schema`. */
  readonly text: string;
  /** The flag or argument, for messages. */
  readonly where: string;
  /** By libpq's names, which include `host`, `port`, `user`, `password` and `dbname`. */
  readonly parameters: Parameters;
}

export interface PostgresAccess {
  readonly servers: readonly PostgresqlServer[];
  readonly password: string | undefined;
  readonly tls: CertificateFiles | undefined;
  /** False if a standby will do for a program that only reads. */
  readonly needsPrimary: boolean;
}

interface Parameter {
  readonly variable?: string;
  /** The values that Quipu supports. Default: all. */
  readonly values?: readonly string[];
}

const known: Readonly<Record<string, Parameter>> = {
  // Quipu's own parameter, for the datastore's tables.
  schema: {},
  sslmode: { variable: "PGSSLMODE", values: ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"] },
  sslrootcert: { variable: "PGSSLROOTCERT" },
  sslcert: { variable: "PGSSLCERT" },
  sslkey: { variable: "PGSSLKEY" },
  channel_binding: { variable: "PGCHANNELBINDING", values: ["disable", "prefer", "require"] },
  sslnegotiation: { variable: "PGSSLNEGOTIATION", values: ["postgres", "direct"] },
  host: { variable: "PGHOST" },
  port: { variable: "PGPORT" },
  dbname: { variable: "PGDATABASE" },
  user: { variable: "PGUSER" },
  password: { variable: "PGPASSWORD" },
  application_name: { variable: "PGAPPNAME" },
  options: { variable: "PGOPTIONS" },
  connect_timeout: { variable: "PGCONNECT_TIMEOUT" },
  target_session_attrs: { variable: "PGTARGETSESSIONATTRS", values: ["any", "read-write", "primary"] },
  // Only the values that say what Quipu does anyway.
  client_encoding: { variable: "PGCLIENTENCODING", values: ["UTF8", "utf8", "UTF-8", "utf-8"] },
  gssencmode: { variable: "PGGSSENCMODE", values: ["disable", "prefer"] },
  keepalives: { values: ["1"] },
  load_balance_hosts: { variable: "PGLOADBALANCEHOSTS", values: ["disable"] },
  sslcertmode: { variable: "PGSSLCERTMODE", values: ["allow"] },
  sslcompression: { variable: "PGSSLCOMPRESSION", values: ["0"] },
  sslsni: { variable: "PGSSLSNI", values: ["1"] },
  ssl_min_protocol_version: { variable: "PGSSLMINPROTOCOLVERSION", values: ["TLSv1.2"] },
};

/** The variables that would make libpq connect elsewhere, or check more. node-postgres reads `PGPASSFILE` itself. */
const unsupportedVariables: readonly string[] = [
  ...["PGSERVICE", "PGHOSTADDR", "PGREQUIRESSL", "PGREQUIREAUTH", "PGREQUIREPEER", "PGSSLCRL", "PGSSLCRLDIR"],
  ...["PGSSLMAXPROTOCOLVERSION", "PGMINPROTOCOLVERSION"],
];

const sessionVariables = { datestyle: "PGDATESTYLE", timezone: "PGTZ", geqo: "PGGEQO" } as const;

/** Each file's parameter, and its default name in `~/.postgresql`. */
const certificateFiles = [
  { part: "ca", parameter: "sslrootcert", name: "root.crt" },
  { part: "certificate", parameter: "sslcert", name: "postgresql.crt" },
  { part: "key", parameter: "sslkey", name: "postgresql.key" },
] as const;

/** `URL` cannot parse a list of hosts. An `@` in the path is the end of a password with an unencoded `/`. */
const urlPattern = /^(postgres(?:ql)?):\/\/(?:([^:@/?]*)(?::([^/]*))?@)?([^@/?]*)(\/[^@?]*)?(?:\?(.*))?$/;
const hostPattern = /^(?:\[([^\]]+)\]|([\w.%-]*))(?::(\d*))?$/;
const portDefault = 5432;
const portMax = 65_535;

/** Throws INVALID_CONFIGURATION, whose message never shows a secret. */
export function parsePostgresUrl(url: string, where: string): PostgresUrl {
  const [, scheme, user, password, hostList = "", database = "", query = ""] = urlPattern.exec(url.trim()) ?? [];
  const hosts = hostList.split(",").map((host) => hostPattern.exec(host));
  if (scheme === undefined || hosts.includes(null)) {
    const form = "postgres://user:password@host:5432/database, with / and @ in each part encoded as %2F and %40";
    throw invalidConfiguration(`${where} is not a PostgreSQL URL: expected ${form}`);
  }
  const parameters: Record<string, string> = {};
  const parts = {
    user,
    password,
    host: hosts.map((host) => host?.[1] ?? host?.[2]).join(),
    port: hosts.map((host) => host?.[3]).join(),
    dbname: database.slice(1),
  };
  for (const [name, part] of Object.entries(parts)) if (part) parameters[name] = decoded(part, where);
  for (const pair of query.split("&").filter((each) => each !== "")) {
    // libpq accepts this parameter of JDBC.
    const [, name = "", value] = /^([^=]*)(?:=(.*))?$/.exec(pair === "ssl=true" ? "sslmode=require" : pair) ?? [];
    if (value === undefined) throw invalidConfiguration(`${where} has a parameter without "=": encode & as %26`);
    if (!Object.hasOwn(known, name)) {
      const supported = Object.keys(known).join(", ");
      throw invalidConfiguration(`${where} has the parameter ${name}; supported parameters: ${supported}`);
    }
    parameters[name] = checked(name, decoded(value, where), `${where} has ${name}`);
  }
  const schema = parameters["schema"] === undefined ? "" : `?schema=${parameters["schema"]}`;
  return {
    text: `${scheme}://${user === undefined ? "" : `${user}@`}${hostList}${database}${schema}`,
    where,
    parameters,
  };
}

/**
 * Completes the URL from the environment, and reads its certificates. `tlsDirectory` is that of `--datastore-tls`; it
 * takes precedence over the environment. Throws INVALID_CONFIGURATION.
 */
export function postgresAccess(url: PostgresUrl, environment: Environment, tlsDirectory?: string): PostgresAccess {
  const { where } = url;
  const parameters = withVariables(url.parameters, environment, tlsDirectory !== undefined);
  const { host: hostList, port: portList = "", sslrootcert, sslnegotiation, channel_binding } = parameters;
  if (!hostList) throw invalidConfiguration(`${where} has no host: use postgres://user@host/database, or set PGHOST`);
  const hosts = hostList.split(",");
  const ports = portList.split(",");
  if (ports.length !== 1 && ports.length !== hosts.length)
    throw invalidConfiguration(`${where} has ${hosts.length} hosts, but ${ports.length} ports`);

  const namesFiles = tlsDirectory !== undefined || certificateFiles.some(({ parameter }) => url.parameters[parameter]);
  const mode = (parameters["sslmode"] ??
    (namesFiles || sslrootcert === "system" ? "verify-full" : "prefer")) as SslMode;
  const isPlain = mode === "disable" || hosts.every((host) => host.startsWith("/"));
  const tls = isPlain ? undefined : certificatesOf(where, parameters, environment, tlsDirectory);
  if (!isPlain) checkMode(where, mode, parameters, tls);

  const user = parameters["user"] || systemUser(where);
  const common = {
    user,
    database: parameters["dbname"] || user,
    sslNegotiation: sslnegotiation as PostgresqlServer["sslNegotiation"],
    channelBinding: channel_binding as PostgresqlServer["channelBinding"],
    connectTimeoutMs: timeoutOf(where, parameters["connect_timeout"]),
    startup: startupOf(parameters, environment),
  };
  const servers = hosts.map((host, index) => {
    if (!/^[^@]/.test(host))
      throw invalidConfiguration(`${where}: each host must be a name, an address or a directory`);
    return { ...common, host, port: portOf(where, ports[index] ?? portList), sslMode: modeAt(host, mode) };
  });
  const needsPrimary = (parameters["target_session_attrs"] ?? "any") !== "any";
  return { servers, password: parameters["password"] || undefined, tls, needsPrimary };
}

function decoded(part: string, where: string): string {
  try {
    // Unlike in a web form, a plus sign is no space.
    if (!part.includes("%00")) return decodeURIComponent(part);
  } catch {
    // Reported below.
  }
  throw invalidConfiguration(`${where} has an invalid escape: encode % as %25`);
}

function checked(name: string, value: string, source: string): string {
  const { values } = known[name] ?? {};
  if (values === undefined || values.includes(value)) return value;
  throw invalidConfiguration(`${source}=${value}; supported values: ${values.join(", ")}`);
}

function withVariables(given: Parameters, environment: Environment, hasTlsDirectory: boolean): Parameters {
  const unsupported = unsupportedVariables.find((variable) => environment[variable]);
  if (unsupported !== undefined)
    throw invalidConfiguration(`Quipu does not support PostgreSQL's variable ${unsupported}: unset it`);
  const parameters = { ...given };
  for (const [name, { variable = "" }] of Object.entries(known)) {
    const value = environment[variable];
    const isReplaced = hasTlsDirectory && /^ssl(?:mode|rootcert|cert|key)$/.test(name);
    if (value && !isReplaced) parameters[name] ??= checked(name, value, variable);
  }
  return parameters;
}

/** libpq never encrypts a Unix socket. It would fall back to plain text anywhere, but Quipu does so only on loopback. */
function modeAt(host: string, mode: SslMode): SslMode {
  if (host.startsWith("/")) return "disable";
  return (mode === "allow" || mode === "prefer") && !isLoopback(host.toLowerCase()) ? "require" : mode;
}

function checkMode(where: string, mode: SslMode, parameters: Parameters, tls: CertificateFiles | undefined): void {
  // Anybody can get a certificate from a public authority, so only the host name makes it a proof.
  if (parameters["sslrootcert"] === "system" && mode !== "verify-full")
    throw invalidConfiguration(`${where}: sslrootcert=system requires sslmode=verify-full`);
  if (mode === "verify-ca" && tls?.ca === undefined)
    throw invalidConfiguration(`${where}: sslmode=verify-ca requires sslrootcert=FILE; or use sslmode=verify-full`);
  if (parameters["sslnegotiation"] === "direct" && (mode === "allow" || mode === "prefer"))
    throw invalidConfiguration(`${where}: sslnegotiation=direct requires sslmode=require, verify-ca or verify-full`);
}

function certificatesOf(
  where: string,
  parameters: Parameters,
  { HOME: home }: Environment,
  directory: string | undefined,
): CertificateFiles | undefined {
  const inHome = (name: string): string | undefined => {
    const file = path.join(home ?? "", ".postgresql", name);
    return home && directory === undefined && existsSync(file) ? file : undefined;
  };
  const paths: { -readonly [Part in keyof CertificatePaths]: string } =
    directory === undefined ? {} : { ...certificatesInDirectory(directory) };
  for (const { part, parameter, name } of certificateFiles) {
    const file = parameters[parameter] || inHome(name);
    if (file !== undefined) paths[part] = file;
  }
  if (paths.ca === "system") delete paths.ca;
  if (Object.keys(paths).length === 0) return undefined;
  if ((paths.certificate === undefined) !== (paths.key === undefined))
    throw invalidConfiguration(`${where}: a client certificate requires both sslcert and sslkey`);
  const revocations = inHome("root.crl");
  if (revocations !== undefined) throw invalidConfiguration(`Quipu cannot check the revocation list ${revocations}`);
  const setting = directory === undefined ? where : "--datastore-tls";
  return new CertificateFiles(paths, setting, { certificate: Boolean(parameters["sslcert"]), ca: true });
}

function systemUser(where: string): string {
  try {
    return userInfo().username;
  } catch (error) {
    throw invalidConfiguration(`${where} has no user: use postgres://user@host/database`, error);
  }
}

function portOf(where: string, text: string): number {
  const port = text === "" ? portDefault : Number(text);
  if (/^\d*$/.test(text) && port >= 1 && port <= portMax) return port;
  throw invalidConfiguration(`${where}: a port, here or in PGPORT, must be from 1 to ${portMax}`);
}

/** libpq waits forever for 0, but a node must get to try the next server. */
function timeoutOf(where: string, seconds: string | undefined): number | undefined {
  if (seconds === undefined) return undefined;
  if (/^[1-9]\d{0,4}$/.test(seconds)) return Number(seconds) * 1000;
  throw invalidConfiguration(`${where}: connect_timeout or PGCONNECT_TIMEOUT must be from 1 to 99999 seconds`);
}

function startupOf({ application_name, options }: Parameters, environment: Environment): Record<string, string> {
  const startup: Record<string, string> = {};
  for (const [name, value] of Object.entries({ application_name, options })) if (value) startup[name] = value;
  for (const [name, variable] of Object.entries(sessionVariables)) {
    const value = environment[variable];
    if (value && value.toLowerCase() !== "default") startup[name] = value;
  }
  return startup;
}
