/** Reads the values of settings into a {@link Configuration}, and refuses combinations that make no sense. */
import { invalidConfiguration, isLoopback, type PeerAddress, QuipuError, suggestion } from "@quipu/core";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import type { ClientTls } from "@quipu/platform/tls/tls-listener";
import { type ClusterSettings, clusterSecrets } from "./cluster-settings.ts";
import { datastoreSettings } from "./datastore-url.ts";
import { SecretList } from "./secret-list.ts";
import { readSecret } from "./secret-text.ts";
import type { ConfigurationFile } from "./settings-file.ts";
import {
  type Configuration,
  fieldOf,
  type SettingName,
  settingNames,
  settings,
  type SettingValues,
  variableOf,
} from "./settings.ts";
import { parseToken, parseWebhookSecrets, replicaCount } from "./value-types.ts";

/** The distances of the default ports from the RESP port. A second server on a machine needs only `--resp-port`. */
const portSteps = { http: 1, peers: 2, cluster: 3 };
/** The peer port if none can be derived from the RESP port. */
const peerPortDefault = 7381;

/** The settings that each make the server a node of a cluster. Without any, no other node can join it. */
const makeCluster: readonly SettingName[] = [
  "cluster-secret-file",
  "cluster-secret",
  "join",
  "cluster-peers",
  "datastore",
];
/** The settings that are refused without a cluster. Those that only say where to listen for peers are harmless. */
const needCluster: readonly SettingName[] = ["name", "advertise", "label", "peer-tls"];
/** The settings that are refused without a datastore. */
const needDatastore: readonly SettingName[] = [
  "init",
  "datastore-replicated",
  "datastore-password",
  "datastore-password-file",
  "datastore-tls",
];
/** The settings that a standby cannot have, because they would change or share its log. */
const notForStandbys: readonly SettingName[] = ["join", "cluster-peers", "engine", "shards"];
/** The settings that only a cluster with an own log can have. */
const notForDatastores: readonly SettingName[] = ["join", "cluster-peers", "engine"];

/** Merges and validates the settings. Throws a QuipuError with INVALID_CONFIGURATION or PUBLIC_BIND_REFUSED. */
export function loadConfiguration(sources: ConfigurationSources): Configuration {
  const { values, given } = readValues(sources);
  const { data, respPort, archive, archiveKeyFile, datastore } = values;
  if (data === undefined && datastore === undefined) {
    throw invalidConfiguration("--data is required: pass --data DIR or set QUIPU_DATA, or use --datastore URL");
  }
  checkDatastore(values, given);
  const conflicting = values.standbyOf && firstGiven(given, notForStandbys);
  if (conflicting !== undefined) {
    throw invalidConfiguration(`${conflicting} cannot be used with --standby-of: promote this standby first`);
  }
  const tls = clientTls(values, given);
  const configuration: Configuration = {
    ...values,
    dataDirectory: data ?? "",
    httpPort: values.httpPort ?? portBeside(respPort, portSteps.http) ?? 0,
    clusterPort: values.clusterPort ?? portBeside(respPort, portSteps.cluster) ?? 0,
    tls,
    archive: archive === undefined ? undefined : { location: archive, keyFile: archiveKeyFile },
    webhookSecrets: webhookSecrets(values, given),
    adminSecrets: adminSecrets(values, given),
    cluster: clusterSettings(values, given, tls),
    commitProtocol: values.commitProtocol === "3pc" ? "three" : "two",
    service:
      datastore &&
      datastoreSettings(datastore, {
        password: values.datastorePassword,
        passwordFile: values.datastorePasswordFile,
        tls: values.datastoreTls,
      }),
  };
  checkSecretsAlone(configuration, given);
  checkEngine(configuration);
  checkPorts(configuration);
  checkBind(configuration);
  return configuration;
}

function checkDatastore({ datastore, replicas = 1 }: SettingValues, given: Given): void {
  const stray = firstGiven(given, datastore === undefined ? needDatastore : notForDatastores);
  if (stray !== undefined) {
    const why = "cannot be used with --datastore, which stores the log and handles node discovery";
    throw invalidConfiguration(`${stray} ${datastore === undefined ? "requires --datastore" : why}`);
  }
  if (datastore === undefined) replicaCount(replicas, given.get("replicas") ?? "--replicas");
}

/** Returns the source of the first of `names` that was given. */
function firstGiven(given: Given, names: readonly SettingName[]): string | undefined {
  return names.map((name) => given.get(name)).find((where) => where !== undefined);
}

/** Returns the RESP port plus `step`. Undefined if the RESP port is 0 (any free port), or if the sum is not a port. */
function portBeside(respPort: number, step: number): number | undefined {
  return respPort === 0 || respPort + step > 65_535 ? undefined : respPort + step;
}

function clientTls(values: SettingValues, given: Given): ClientTls | undefined {
  const { tls, tlsOptional, requireClientCertificates: requiresClientCertificate } = values;
  if (tlsOptional && requiresClientCertificate) {
    throw invalidConfiguration(
      "--tls-optional lets clients connect without a certificate; remove --require-client-certificates",
    );
  }
  if (tls !== undefined) {
    const required = { certificate: true, ca: requiresClientCertificate };
    const files = new CertificateFiles(tls, given.get("tls") ?? "--tls", required, tlsOptional);
    return { files, requiresClientCertificate };
  }
  const problem = "requires --tls: the server has no certificate";
  if (requiresClientCertificate) throw invalidConfiguration(`--require-client-certificates ${problem}`);
  if (tlsOptional && values.peerTls === undefined) throw invalidConfiguration(`--tls-optional ${problem}`);
  return undefined;
}

function webhookSecrets(
  { webhook, webhookSecret, webhookSecretFile }: SettingValues,
  given: Given,
): readonly Uint8Array[] {
  const where = firstGiven(given, ["webhook-secret-file", "webhook-secret"]);
  if (where !== undefined) {
    return parseWebhookSecrets(readSecret({ file: webhookSecretFile, text: webhookSecret }), where);
  }
  if (webhook === undefined) return [];
  throw invalidConfiguration(
    `${given.get("webhook")} requires --webhook-secret-file, so that the receiver can verify messages`,
  );
}

function adminSecrets(
  { adminSecretFile: file, adminSecret: text }: SettingValues,
  given: Given,
): SecretList | undefined {
  const setting = firstGiven(given, ["admin-secret-file", "admin-secret"]);
  return setting === undefined ? undefined : new SecretList({ setting, file, text, parse: parseToken });
}

function clusterSettings(values: SettingValues, given: Given, tls: ClientTls | undefined): ClusterSettings | undefined {
  if (firstGiven(given, makeCluster) === undefined) {
    const stray = firstGiven(given, needCluster);
    if (stray === undefined) return undefined;
    throw invalidConfiguration(`${stray} applies only to a cluster; also set --cluster-secret-file`);
  }
  const { name, join = [], label: labels = [], advertise: told } = values;
  const peers = initialPeers(values);
  const { clusterSecretFile, clusterSecret, datastore } = values;
  const isStored = datastore !== undefined && (clusterSecretFile ?? clusterSecret) === undefined;
  const secrets = isStored ? undefined : clusterSecrets(clusterSecretFile, clusterSecret);
  const own = name === undefined ? undefined : peers.get(name);
  const port =
    values.peerPort ?? own?.port ?? told?.port ?? portBeside(values.respPort, portSteps.peers) ?? peerPortDefault;
  const advertise = told === undefined ? own : { host: told.host, port: told.port ?? port };
  const host = values.peerBind ?? (advertise !== undefined && isLoopback(advertise.host) ? advertise.host : "0.0.0.0");
  const files = peerTls(values, tls);
  if (files !== undefined) files.isForNodes = true;
  return { name, peers, join, advertise, labels, listen: { host, port }, secrets, tls: files };
}

/** Checks --cluster-peers. A node that is not in the list is accepted only with --join, and then ignores the list. */
function initialPeers({ clusterPeers, name, join }: SettingValues): ReadonlyMap<string, PeerAddress> {
  if (clusterPeers === undefined) return new Map();
  const names = [...clusterPeers.keys()].join(", ");
  if (name === undefined) throw invalidConfiguration(`--name is required with --cluster-peers: choose one of ${names}`);
  if (clusterPeers.has(name)) return clusterPeers;
  if (join !== undefined) return new Map();
  throw invalidConfiguration(
    `--name ${name} is not in --cluster-peers: ${names}. To add it to a running cluster, use --join`,
  );
}

/** Returns the certificates for connections between nodes. Nodes verify each other, so they need ca.crt. */
function peerTls(
  { peerTls: directory, tlsOptional }: SettingValues,
  tls: ClientTls | undefined,
): CertificateFiles | undefined {
  const required = { certificate: true, ca: true };
  if (directory !== undefined) return new CertificateFiles(directory, "--peer-tls", required, tlsOptional);
  if (tls === undefined || tls.files.ca !== undefined) return tls?.files;
  throw invalidConfiguration(
    `--tls: ${tls.files.paths.ca} does not exist, but cluster nodes need it to verify each other. Add it, or set ` +
      "--peer-tls (see quipu certificates create)",
  );
}

/** Refuses an archive key or a webhook secret without its setting, unless the stored settings can supply it. */
function checkSecretsAlone({ cluster, changeSettings }: Configuration, given: Given): void {
  const key = given.get("archive-key-file");
  if (key !== undefined && !given.has("archive") && changeSettings.includes("archive")) {
    throw invalidConfiguration(`${key}: requires --archive`);
  }
  const secret = firstGiven(given, ["webhook-secret-file", "webhook-secret"]);
  if (secret !== undefined && !given.has("webhook") && (cluster === undefined || changeSettings.includes("webhook"))) {
    throw invalidConfiguration(`${secret}: requires --webhook`);
  }
}

function checkEngine({ engine, cluster }: Configuration): void {
  if ((engine === "raft" || engine === "multi-paxos") && cluster === undefined) {
    throw invalidConfiguration(`--engine ${engine} requires a cluster; also set --cluster-secret-file`);
  }
  if (engine === "local" && cluster !== undefined && cluster.peers.size > 1) {
    throw invalidConfiguration(
      "--engine local stores the log on one node only; use raft or multi-paxos for several nodes",
    );
  }
}

function checkPorts(configuration: Configuration): void {
  const { respPort, httpPort, clusterPort, cluster } = configuration;
  const ports = [
    ["--resp-port", respPort],
    ["--http-port", httpPort],
    ["--cluster-port", clusterPort],
    ...(cluster === undefined ? [] : [["the peer port", cluster.listen.port] as const]),
  ] as const;
  for (const [at, [name, port]] of ports.entries()) {
    const other = ports.slice(0, at).find(([, taken]) => taken === port && port !== 0);
    if (other !== undefined)
      throw invalidConfiguration(`${other[0]} and ${name} are both ${port}; use different ports`);
  }
}

function checkBind(configuration: Configuration): void {
  if (isLoopback(configuration.bind) || configuration.adminSecrets !== undefined) return;
  throw new QuipuError(
    "PUBLIC_BIND_REFUSED",
    `--bind ${configuration.bind} accepts connections from other machines, so anyone could change any counter. Require ` +
      "authentication with --admin-secret-file or QUIPU_ADMIN_SECRET (generate a secret with openssl " +
      "rand -hex 32), or bind to 127.0.0.1.",
  );
}

// Reads the values of settings from flags, environment and file. Flags override the environment, which overrides the
// file. Unknown names and invalid values are refused; the error names their source and the expected value.

interface ConfigurationSources {
  /** The values from the command line, by setting name. */
  readonly flags: Readonly<Record<string, unknown>>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly file?: ConfigurationFile | undefined;
}

/** The source of each setting that was given: `--resp-port`, `QUIPU_RESP_PORT` or `resp-port in quipu.yaml, line 2`. */
type Given = ReadonlyMap<SettingName, string>;

/** Variables that Quipu uses, but that are not settings of the server. */
export const otherVariables: ReadonlySet<string> = new Set([
  "QUIPU_CONFIG",
  "QUIPU_CA_FILE",
  "QUIPU_ENDPOINT",
  "QUIPU_LOCK_NAME",
  "QUIPU_LOCK_TOKEN",
  "QUIPU_TOKEN",
]);

/** Returns the value of every setting, each checked by itself. Throws INVALID_CONFIGURATION. */
function readValues({ flags, environment, file }: ConfigurationSources): {
  values: SettingValues;
  given: Given;
} {
  const given = new Map<SettingName, string>();
  const raw = new Map<SettingName, unknown>();
  /** `spell` writes the name of a setting as the source does. */
  const add = (word: string, value: unknown, where: string, spell: (name: string) => string): void => {
    if (value === undefined) return;
    const name = settingNames.find((each) => spell(each) === word);
    if (name === undefined) throw unknownName(word, where, spell);
    given.set(name, where);
    raw.set(name, value);
  };
  for (const { name, value, where } of file ?? []) add(name, value, where, String);
  for (const [variable, value = ""] of Object.entries(environment)) {
    if (!variable.startsWith("QUIPU_") || otherVariables.has(variable) || isServiceVariable(variable, value)) continue;
    add(variable, environment[variable], variable, variableOf);
  }
  for (const [key, value] of Object.entries(flags)) add(`--${key}`, value, `--${key}`, (name) => `--${name}`);
  const fields = settingNames.map((name) => {
    const where = given.get(name);
    if (where === undefined) return [fieldOf(name), settings[name].default];
    const value = raw.get(name);
    if (value === null || value === "") throw invalidConfiguration(`${where} is empty: give it a value or omit it`);
    return [fieldOf(name), settings[name].type(value, where)];
  });
  return { values: Object.fromEntries(fields) as SettingValues, given };
}

function unknownName(word: string, where: string, spell: (name: string) => string): Error {
  const kind = spell === variableOf ? "variable" : "setting";
  return invalidConfiguration(`unknown ${kind} ${where}${suggestion(word, settingNames.map(spell))}`);
}

/**
 * True for the variables that Kubernetes and Docker set in a container for each service that it can reach. For a service
 * called `quipu` or `quipu-http`, they have the prefix of Quipu's settings, but are not settings.
 */
function isServiceVariable(variable: string, value: string): boolean {
  // QUIPU_SERVICE_HOST, QUIPU_SERVICE_PORT and QUIPU_SERVICE_PORT_RESP.
  if (/_SERVICE_(HOST|PORT|PORT_[A-Z0-9_]+)$/.test(variable)) return true;
  // QUIPU_PORT_7379_TCP and QUIPU_PORT_7379_TCP_ADDR.
  if (/_PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?$/.test(variable)) return true;
  // QUIPU_HTTP_PORT=tcp://10.96.0.11:7380 has the name of a setting, but a port number never looks like that.
  return variable.endsWith("_PORT") && /^(tcp|udp|sctp):\/\//.test(value);
}
