/**
 * Reads the configuration from flags, environment and file. Flags override the environment, which overrides the file.
 * Unknown names and invalid values are refused; the error names their source and the expected value.
 */
import { isLoopback, isServiceEngine, QuipuError } from "@quipu/core";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import type { ClientTls } from "@quipu/platform/tls/tls-listener";
import type { z } from "zod";
import { parseWebhookSecrets } from "../webhook/webhook-secrets.ts";
import { readSecretFile } from "./cluster-settings.ts";
import type { ConfigurationFile } from "./configuration-file.ts";
import { readCluster } from "./load-cluster.ts";
import { clusterPortStep, httpPortStep, portBeside } from "./ports-beside.ts";
import { endpointExamples, endpointsOf, readServiceSettings } from "./service-settings.ts";
import { isServiceVariable } from "./service-variables.ts";
import {
  type Configuration,
  describeSetting,
  nameOfVariable,
  otherVariables,
  reservedNames,
  type SettingName,
  settingNames,
  settings,
  variableOf,
} from "./settings.ts";
import { type SharedName, sharedNames } from "./shared-names.ts";
import { suggestion } from "./suggest.ts";

export interface ConfigurationSources {
  /** The values from the command line, by setting name. */
  readonly flags: Readonly<Record<string, unknown>>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly file?: ConfigurationFile | undefined;
}

interface Given {
  readonly value: unknown;
  /** The source of the value, as the user wrote it: `--resp-port`, `QUIPU_RESP_PORT` or `resp-port in quipu.yaml`. */
  readonly where: string;
}

/** Shorter secrets could be guessed by brute force. */
const secretCharactersMin = 16;

function refuse(message: string, cause?: unknown): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message, { cause });
}

/** Merges and validates the settings. Throws a QuipuError with INVALID_CONFIGURATION or PUBLIC_BIND_REFUSED. */
export function loadConfiguration(sources: ConfigurationSources): Configuration {
  const { flags, environment, file } = sources;
  const given = new Map<SettingName, Given>([
    ...(file === undefined ? [] : fromFile(file)),
    ...fromEnvironment(environment),
    ...fromFlags(flags),
  ]);
  const read = <T>(name: SettingName, schema: z.ZodType<T>): T => readSetting(name, schema, given.get(name));
  const respPort = read("resp-port", settings["resp-port"].schema);
  const tls = readTls(given);
  const configuration: Configuration = {
    dataDirectory: read("data", settings.data.schema),
    bind: read("bind", settings.bind.schema),
    respPort,
    httpPort: given.has("http-port")
      ? read("http-port", settings["http-port"].schema)
      : (portBeside(respPort, httpPortStep) ?? 0),
    clusterPort: given.has("cluster-port")
      ? read("cluster-port", settings["cluster-port"].schema)
      : (portBeside(respPort, clusterPortStep) ?? 0),
    tls,
    allowFlush: read("allow-flush", settings["allow-flush"].schema),
    clientsMax: read("max-clients", settings["max-clients"].schema),
    clientMemoryBytes: given.has("client-memory-mebibytes")
      ? read("client-memory-mebibytes", settings["client-memory-mebibytes"].schema) * 1024 * 1024
      : undefined,
    allowedHosts: given.has("allowed-hosts") ? hostNames(read("allowed-hosts", settings["allowed-hosts"].schema)) : [],
    checkpointSeconds: read("checkpoint-seconds", settings["checkpoint-seconds"].schema),
    ...readArchive(given),
    ...readStandbyOf(given),
    ...readWebhook(given),
    ...readChangeSettings(given),
    trustClock: read("trust-clock", settings["trust-clock"].schema),
    logLevel: read("log-level", settings["log-level"].schema),
    adminSecrets: readAdminSecrets(given),
    cluster: readCluster({
      read: (name) => {
        const found = given.get(name);
        return found === undefined ? undefined : readSetting(name, settings.name.schema, found);
      },
      whereOf: (name) => given.get(name)?.where ?? `--${name}`,
      peerPort: given.has("peer-port") ? read("peer-port", settings["peer-port"].schema) : undefined,
      respPort,
      isTlsOptional: isOn(given, "tls-optional"),
      clientTls: tls,
    }),
    shards: given.has("shards") ? read("shards", settings.shards.schema) : undefined,
    replicas: given.has("replicas") ? read("replicas", settings.replicas.schema) : undefined,
    commitProtocol: read("commit-protocol", settings["commit-protocol"].schema) === "3pc" ? "three" : "two",
    engine: given.has("engine") ? read("engine", settings.engine.schema) : undefined,
    service: {
      ...readServiceSettings((name) => {
        const found = given.get(name);
        return found === undefined ? undefined : readSetting(name, settings.name.schema, found);
      }),
      etcd: {
        quotaBytes: read("etcd-quota-mebibytes", settings["etcd-quota-mebibytes"].schema) * 1024 * 1024,
        compactAfterMs: read("etcd-history-seconds", settings["etcd-history-seconds"].schema) * 1000,
      },
    },
  };
  checkSecretsAlone(configuration, given);
  checkEngine(configuration);
  checkPorts(configuration);
  checkBind(configuration);
  return configuration;
}

function readArchive(given: ReadonlyMap<SettingName, Given>): Pick<Configuration, "archive" | "archiveKeyFile"> {
  const [place, keyFile] = (["archive", "archive-key-file"] as const).map((name) => {
    const found = given.get(name);
    return found === undefined ? undefined : readSetting(name, settings.archive.schema, found);
  });
  if (place !== undefined) return { archive: { place, keyFile } };
  return keyFile === undefined ? {} : { archiveKeyFile: keyFile };
}

function readChangeSettings(given: ReadonlyMap<SettingName, Given>): Pick<Configuration, "changeSettings"> {
  const found = given.get("change-settings");
  if (found === undefined) return {};
  const names = readSetting("change-settings", settings["change-settings"].schema, found).split(",");
  const known = (text: string): SharedName => {
    const name = sharedNames.find((each) => each === text.trim());
    if (name !== undefined) return name;
    throw refuse(`${found.where}: ${JSON.stringify(text)} is not a setting of the cluster: ${sharedNames.join(", ")}`);
  };
  return { changeSettings: names.map(known) };
}

/**
 * Refuses an archive key or a webhook secret without its setting, unless the node can get that setting from other
 * nodes.
 */
function checkSecretsAlone(configuration: Configuration, given: ReadonlyMap<SettingName, Given>): void {
  const { cluster, engine, archiveKeyFile, webhookSecrets, changeSettings = [] } = configuration;
  const hasOthers = cluster !== undefined || (engine !== undefined && isServiceEngine(engine));
  if (archiveKeyFile !== undefined && (!hasOthers || changeSettings.includes("archive"))) {
    throw refuse(`${given.get("archive-key-file")?.where}: there is no --archive that it could encrypt`);
  }
  if (webhookSecrets !== undefined && (!hasOthers || changeSettings.includes("webhook"))) {
    const secret = given.get("webhook-secret-file") ?? given.get("webhook-secret");
    throw refuse(`${secret?.where}: there is no --webhook whose messages it could sign`);
  }
}

/** The settings that a standby cannot have, because they would change or share its log. */
const notForStandbys: readonly SettingName[] = ["join", "cluster-peers", "engine", "shards"];

function readStandbyOf(given: ReadonlyMap<SettingName, Given>): Pick<Configuration, "standbyOf"> {
  const found = given.get("standby-of");
  if (found === undefined) return {};
  const other = notForStandbys.map((name) => given.get(name)).find((each) => each !== undefined);
  if (other !== undefined) {
    throw refuse(`${other.where} does not work with --standby-of: use it after this standby was promoted`);
  }
  const standbyOf = readSetting("standby-of", settings["standby-of"].schema, found).split(",");
  const wrong = standbyOf.find((address) => !/^https?:\/\/[^/]/.test(address) || !URL.canParse(address));
  if (wrong === undefined) return { standbyOf };
  throw refuse(
    `${found.where}: ${wrong} is not an address like http://10.0.0.1:7380; it is the HTTP port that is needed`,
  );
}

function readWebhook(given: ReadonlyMap<SettingName, Given>): Pick<Configuration, "webhook" | "webhookSecrets"> {
  const found = given.get("webhook");
  if (found === undefined) {
    const webhookSecrets = readWebhookSecrets(given);
    return webhookSecrets === undefined ? {} : { webhookSecrets };
  }
  const url = readSetting("webhook", settings.webhook.schema, found);
  const parsed = /^https?:/.test(url) && URL.canParse(url) ? new URL(url) : undefined;
  if (parsed === undefined || parsed.username !== "" || parsed.password !== "") {
    throw refuse(`${found.where}: this is no address like https://shop.example.com/warnings, without a user name`);
  }
  const secrets = readWebhookSecrets(given);
  if (secrets !== undefined) return { webhook: { url, secrets } };
  throw refuse(`${found.where} needs --webhook-secret-file, so that the receiver can trust it`);
}

function readWebhookSecrets(given: ReadonlyMap<SettingName, Given>): readonly Uint8Array[] | undefined {
  const file = given.get("webhook-secret-file");
  const secret = file ?? given.get("webhook-secret");
  if (secret === undefined) return undefined;
  const text = readSetting("webhook-secret", settings["webhook-secret"].schema, secret);
  const secrets = parseWebhookSecrets(file === undefined ? text : readSecretFile(text));
  if (typeof secrets === "string") throw refuse(`${secret.where}: ${secrets}`);
  return secrets;
}

function readSetting<T>(name: SettingName, schema: z.ZodType<T>, given: Given | undefined): T {
  const setting = describeSetting(name);
  const { value, where } = given ?? { value: setting.default, where: `--${name}` };
  if (value === undefined) {
    throw refuse(`--${name} is required: ${setting.description} (or ${variableOf(name)}, or ${name} in the file)`);
  }
  const result = schema.safeParse(value);
  if (result.success) return result.data;
  const problem = result.error.issues.map((issue) => issue.message).join("; ");
  throw refuse(`${where}: ${JSON.stringify(value)} is not valid: ${problem}`, result.error);
}

function fromFlags(flags: Readonly<Record<string, unknown>>): [SettingName, Given][] {
  return Object.entries(flags)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => [knownName(name, `--${name}`, "--"), { value, where: `--${name}` }]);
}

function fromEnvironment(environment: ConfigurationSources["environment"]): [SettingName, Given][] {
  return Object.entries(environment)
    .filter(
      ([variable, value]) =>
        variable.startsWith("QUIPU_") &&
        !otherVariables.has(variable) &&
        value !== undefined &&
        !isServiceVariable(variable, value),
    )
    .map(([variable, value]) => {
      const name = nameOfVariable(variable);
      const known = settingNames.map(variableOf);
      if (reservedNames.has(name)) throw reserved(variable);
      if (!settingNames.some((setting) => setting === name)) {
        throw refuse(`unknown variable ${variable}${suggestion(variable, known)}`);
      }
      return [name as SettingName, { value, where: variable }];
    });
}

function fromFile({ file, settings: entries }: ConfigurationFile): [SettingName, Given][] {
  return Object.entries(entries).map(([name, value]) => {
    const where = `${name} in ${file}`;
    return [knownName(name, where, ""), { value, where }];
  });
}

function knownName(name: string, where: string, prefix: string): SettingName {
  if (reservedNames.has(name)) throw reserved(where);
  if (settingNames.some((setting) => setting === name)) return name as SettingName;
  throw refuse(
    `unknown setting ${where}${suggestion(
      `${prefix}${name}`,
      settingNames.map((setting) => `${prefix}${setting}`),
    )}`,
  );
}

function reserved(where: string): QuipuError {
  return refuse(`${where} is reserved for a later release`);
}

function hostNames(list: string): readonly string[] {
  const names = list.split(",").map((name) => name.trim().toLowerCase());
  const wrong = names.find((name) => !/^[a-z0-9_-]+(\.[a-z0-9_-]+)*$/.test(name));
  if (wrong === undefined) return names;
  throw refuse(
    `--allowed-hosts: ${JSON.stringify(wrong)} is not a host name; expected names without scheme or port, for example app.example.com`,
  );
}

/** The tokens of the user admin. */
function readAdminSecrets(given: ReadonlyMap<SettingName, Given>): readonly string[] {
  return (["admin-secret-file", "admin-secret", "tokens"] as const).flatMap((name) => {
    const found = given.get(name);
    if (found === undefined) return [];
    const text = readSetting(name, settings[name].schema, found);
    const secrets = name === "tokens" ? text.split(",") : [name === "admin-secret" ? text : readSecretFile(text)];
    return secrets.map((secret) => checkSecret(secret, found));
  });
}

function checkSecret(text: string, { where }: Given): string {
  const secret = text.trim();
  // A token in an Authorization header cannot contain such characters (RFC 6750 §2.1).
  if (/[^!-~]/.test(secret)) throw refuse(`${where}: a secret has no blanks and only ASCII characters`);
  if (secret.length >= secretCharactersMin) return secret;
  throw refuse(
    `${where}: ${secret.length} characters, at least ${secretCharactersMin} are needed; openssl rand -hex 32`,
  );
}

function isOn(given: ReadonlyMap<SettingName, Given>, name: "require-client-certificates" | "tls-optional"): boolean {
  const found = given.get(name);
  return found !== undefined && readSetting(name, settings[name].schema, found);
}

function readTls(given: ReadonlyMap<SettingName, Given>): ClientTls | undefined {
  const requiresClientCertificate = isOn(given, "require-client-certificates");
  const isOptional = isOn(given, "tls-optional");
  if (isOptional && requiresClientCertificate) {
    throw refuse("--tls-optional lets clients connect without a certificate; leave out --require-client-certificates");
  }
  const directory = given.get("tls");
  if (directory !== undefined) {
    const where = readSetting("tls", settings.tls.schema, directory);
    const required = { certificate: true, ca: requiresClientCertificate };
    return { files: new CertificateFiles(where, directory.where, required, isOptional), requiresClientCertificate };
  }
  if (requiresClientCertificate)
    throw refuse("--require-client-certificates needs --tls: the server has no certificate");
  if (isOptional && !given.has("peer-tls")) throw refuse("--tls-optional needs --tls: the server has no certificate");
  return undefined;
}

/** Refuses combinations of settings that make no sense, before anything is opened. */
function checkEngine({ engine, cluster, service, shards }: Configuration): void {
  if (engine === undefined) return;
  if (isServiceEngine(engine) && cluster === undefined && shards !== undefined) {
    throw refuse(
      `--shards does not work with --engine ${engine}: nodes that store their log in a service have one shard`,
    );
  }
  if (isServiceEngine(engine) && endpointsOf(engine, service, engine) === undefined) {
    throw refuse(
      `--engine ${engine} needs --endpoints with the addresses of the service, for example ${endpointExamples[engine]}`,
    );
  }
  if ((engine === "raft" || engine === "multi-paxos") && cluster === undefined) {
    throw refuse(`--engine ${engine} needs a cluster; also set --cluster-secret-file`);
  }
  if (engine === "local" && cluster !== undefined && cluster.peers.size > 1) {
    throw refuse(
      "--engine local stores the log on one node only; a cluster of several nodes needs raft or multi-paxos",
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
    if (other !== undefined) throw refuse(`${other[0]} and ${name} are both ${port}; use different ports`);
  }
}

function checkBind(configuration: Configuration): void {
  if (isLoopback(configuration.bind) || configuration.adminSecrets.length > 0) return;
  throw new QuipuError(
    "PUBLIC_BIND_REFUSED",
    `--bind ${configuration.bind} accepts connections from other machines, but anyone could change every counter. ` +
      "Set --admin-secret-file or QUIPU_ADMIN_SECRET (for instance to the output of: openssl rand -hex 32), " +
      "so that clients have to log in, or bind to 127.0.0.1.",
  );
}
