/**
 * The settings of a server. Each is one row of {@link SettingTable}; the loader, `quipu start --help`, the settings that
 * a cluster shares and docs/reference/settings.md all derive from it. The row `resp-port` is the flag `--resp-port`, the
 * variable `QUIPU_RESP_PORT`, the YAML key `resp-port` and the field `respPort` of {@link Configuration}.
 */
import { type EngineName, engineNames, invalidConfiguration, notAnEngine, type PeerAddress } from "@quipu/core";
import { clientsMaxDefault } from "@quipu/platform/connections/client-slots";
import { type LogLevel, logLevels } from "@quipu/platform/process/log";
import type { ClientTls } from "@quipu/platform/tls/tls-listener";
import { shardsMax } from "@quipu/routing";
import { type CommitProtocol, defaultLimits, requestStepsRange } from "@quipu/state";
import { z } from "zod";
import {
  type AdvertisedAddress,
  type ClusterSettings,
  parseAdvertised,
  parseLabels,
  parseNodeName,
  parsePeerAddress,
  parsePeers,
} from "./cluster-settings.ts";
import { type DatastoreUrl, parseDatastoreUrl, type ServiceSettings } from "./datastore-url.ts";
import type { SecretList } from "./secret-list.ts";
import {
  checked,
  flag,
  hostNames,
  httpAddress,
  integer,
  listOf,
  number,
  parsed,
  port,
  text,
  type ValueType,
  webhookUrl,
} from "./value-types.ts";

export interface SettingRow<T = unknown> {
  readonly type: ValueType<T>;
  readonly default?: T;
  /** Describes a default that depends on other settings, or on the data. The setting's user applies it. */
  readonly defaultText?: string;
  /** The placeholder in `--help`. Absent for a switch without a value. */
  readonly argument?: string;
  /** True if all nodes of a cluster have the same value. `SettingsController.get` returns the one in effect. */
  readonly isShared?: true;
  /** True if the setting has no flag, because every user of the machine can see the flags of a process. */
  readonly isSecret?: true;
  /** True if the flag may be given several times. In the environment and the file, commas separate the values. */
  readonly isRepeatable?: true;
  /** The description in `--help` and in the reference. */
  readonly help: string;
  /** Sentences in Markdown that only the reference has. */
  readonly details?: string;
}

/** A setting that has a default, unless its value may be undefined. */
type Setting<T> = SettingRow<T> & (undefined extends T ? unknown : { readonly default: T });
type SharedSetting<T> = Setting<T> & { readonly isShared: true };

/** The rows, in the order of `--help`. This is a class because a field can declare its type and its value at once. */
class SettingTable {
  readonly "data": Setting<string | undefined> = {
    type: text,
    argument: "DIR",
    help: "data directory; created if needed",
    details:
      "Required without `--datastore`. With it, the [directory](../operate/configuration.md#data-directory) is only a cache, temporary by default.",
  };
  readonly "datastore": Setting<DatastoreUrl | undefined> = {
    type: parsed(parseDatastoreUrl),
    argument: "URL",
    help: "store all data in postgres://user@host/database, etcd://host:2379 or zookeeper://host:2181. Nodes with the same URL form a cluster",
    details: "See [run on PostgreSQL](../operate/datastore.md).",
  };
  readonly "init": Setting<boolean> = {
    type: flag,
    default: false,
    help: "for trials with --datastore: create an empty cluster if there is none, even if the URL is wrong or the data was lost",
    details: "In production, run `quipu cluster init --datastore URL` once instead.",
  };
  readonly "datastore-replicated": Setting<boolean> = {
    type: flag,
    default: false,
    help: "confirm that your provider replicates PostgreSQL's storage synchronously, which ends the warning about a single copy",
  };
  readonly "datastore-password-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: "file with the datastore user's password",
    details: "See [replace secrets](../operate/secrets.md#the-database-password).",
  };
  readonly "datastore-password": Setting<string | undefined> = {
    type: text,
    isSecret: true,
    help: "the datastore user's password",
  };
  readonly "datastore-tls": Setting<string | undefined> = {
    type: text,
    argument: "DIR",
    help: "directory with the datastore's ca.crt, plus tls.crt and tls.key if it requires a client certificate",
  };
  readonly "bind": Setting<string> = {
    type: text,
    default: "127.0.0.1",
    argument: "ADDRESS",
    help: "address to listen on for clients; remote access requires --admin-secret-file and --tls",
  };
  readonly "resp-port": Setting<number> = {
    type: port,
    default: 7379,
    argument: "PORT",
    help: "Redis protocol port; 0 picks a free port",
  };
  readonly "http-port": Setting<number | undefined> = {
    type: port,
    defaultText: "--resp-port + 1 (7380)",
    argument: "PORT",
    help: "HTTP port; 0 picks a free port",
  };
  readonly "cluster-port": Setting<number | undefined> = {
    type: port,
    defaultText: "--resp-port + 3 (7382)",
    argument: "PORT",
    help: "Redis Cluster port; 0 picks a free port",
    details: "See [Redis Cluster clients](resp.md#redis-cluster-clients).",
  };
  readonly "tls": Setting<string | undefined> = {
    type: text,
    argument: "DIR",
    help: "require TLS on all client ports, using tls.crt and tls.key (PEM) in this directory. With ca.crt, nodes use TLS too",
    details: "See [TLS](../operate/configuration.md#tls).",
  };
  readonly "tls-optional": Setting<boolean> = {
    type: flag,
    default: false,
    help: "with --tls: also accept plaintext from clients and nodes while you migrate to TLS; remote access then needs --insecure",
  };
  readonly "require-client-certificates": Setting<boolean> = {
    type: flag,
    default: false,
    help: "with --tls: require client certificates signed by an authority in ca.crt",
  };
  readonly "insecure": Setting<boolean> = {
    type: flag,
    default: false,
    help: "allow connections from other machines without TLS, a cluster secret stored in the datastore, and etcd or ZooKeeper without TLS. Anyone on the network can read tokens and data",
    details: "See [remote access](../operate/configuration.md#remote-access).",
  };
  readonly "allow-flush": SharedSetting<boolean> = {
    type: flag,
    default: false,
    isShared: true,
    help: "allow FLUSHALL and FLUSHDB",
  };
  readonly "allowed-hosts": SharedSetting<readonly string[] | undefined> = {
    type: hostNames,
    argument: "LIST",
    isShared: true,
    help: "without authentication: comma-separated host names that browsers may use; localhost and IP addresses are always allowed",
    details: "See [web pages](../operate/configuration.md#browser-requests).",
  };
  readonly "max-clients": SharedSetting<number> = {
    type: integer(1, 1_000_000),
    default: clientsMaxDefault,
    argument: "N",
    isShared: true,
    help: "maximum client connections across all ports, capped by the open-file limit",
    details: "`CONFIG GET maxclients` shows the effective limit. 32 connections are reserved for HTTP health checks.",
  };
  readonly "client-memory-mebibytes": SharedSetting<number | undefined> = {
    type: integer(1, 1_048_576),
    defaultText: "a quarter of the memory",
    argument: "MIB",
    isShared: true,
    help: "total memory for client buffers, MULTI queues and WATCH lists. Above it, the heaviest user's largest client is disconnected",
    details: "The default uses the lowest of machine memory, container limit and Node.js heap limit.",
  };
  readonly "request-steps": SharedSetting<number> = {
    type: integer(requestStepsRange.min, requestStepsRange.max),
    default: defaultLimits.requestStepsMax,
    argument: "N",
    isShared: true,
    help: "step budget per request, including scripts and patterns. Each million can delay other clients by up to 100 ms",
    details: "See [steps](resp.md#steps).",
  };
  readonly "memory-mebibytes": Setting<number | undefined> = {
    type: integer(512, 16_777_216),
    defaultText: "machine or container memory",
    argument: "MIB",
    help: "memory limit for this node. At 85%, new keys are rejected, but existing counters keep working",
    details: "Set it if other programs share the machine. See [sizing](../operate/sizing.md).",
  };
  readonly "checkpoint-seconds": Setting<number> = {
    type: number((seconds) => seconds >= 1 && seconds <= 86_400, "a number from 1 to 86400"),
    default: 5,
    argument: "SECONDS",
    help: "interval between checkpoints while data changes; a restart replays the log since the last one",
  };
  readonly "archive": Setting<string | undefined> = {
    type: text,
    argument: "LOCATION",
    help: "archive every change within seconds to this backup location (directory or s3://BUCKET/PREFIX) for point-in-time recovery",
    details:
      "All nodes must see the same directory at the same path. See [the archive](../operate/backup.md#point-in-time-recovery).",
  };
  readonly "archive-key-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: "encrypt the archive with this key file; use the same one for quipu backup",
  };
  readonly "standby-of": Setting<readonly string[] | undefined> = {
    type: listOf(httpAddress),
    argument: "URL",
    isRepeatable: true,
    help: "run as a read-only standby of the cluster at this HTTP address",
    details: "See [standby clusters](../operate/standby-clusters.md).",
  };
  readonly "webhook": Setting<string | undefined> = {
    type: parsed(webhookUrl),
    argument: "URL",
    help: "URL that receives signed rule warnings (Q.RULE SET stock: WARN BELOW 10)",
    details: "See [warnings](../guides/live-counters.md#send-warnings-to-your-application).",
  };
  readonly "webhook-secret-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: 'file with the webhook signing secret: echo "whsec_$(openssl rand -base64 32)"',
    details:
      "A secret is `whsec_` plus 24 to 64 random bytes in Base64. With several, one per line, messages are signed with each.",
  };
  readonly "webhook-secret": Setting<string | undefined> = {
    type: text,
    isSecret: true,
    help: "the webhook signing secret",
  };
  readonly "trust-clock": Setting<boolean> = {
    type: flag,
    default: false,
    help: "at startup, trust a clock that is far ahead of the data without waiting a minute",
    details: "See [clock](../operate/configuration.md#clock).",
  };
  readonly "log-level": Setting<LogLevel> = {
    type: checked(z.enum(logLevels)),
    default: "info",
    argument: "LEVEL",
    help: `minimum level to log, as JSON lines on standard error: ${logLevels.join(", ")}`,
  };
  readonly "admin-secret-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: "require authentication, with the admin user's token in this file",
    details: "See [users](../operate/configuration.md#users).",
  };
  readonly "admin-secret": Setting<string | undefined> = {
    type: text,
    isSecret: true,
    help: "the admin user's token",
  };
  readonly "change-settings": Setting<readonly SharedName[]> = {
    type: listOf(sharedName),
    default: [],
    argument: "LIST",
    isRepeatable: true,
    help: "apply this node's values of these shared settings to the whole cluster",
    details: "See [change a setting](../operate/configuration.md#change-a-setting).",
  };
  readonly "cluster-secret-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: "cluster: file with the shared secret, at least 16 bytes. A new node joins a cluster or waits for quipu cluster init",
    details: "See [create a cluster](../operate/cluster.md#create-a-cluster).",
  };
  readonly "cluster-secret": Setting<string | undefined> = {
    type: text,
    isSecret: true,
    help: "cluster: the shared secret",
  };
  readonly "join": Setting<readonly PeerAddress[] | undefined> = {
    type: listOf(parsePeerAddress),
    argument: "ADDRESS",
    isRepeatable: true,
    help: "cluster: host:port list of nodes to join, which may include this one",
    details: "Ignored once the node has joined.",
  };
  readonly "name": Setting<string | undefined> = {
    type: parsed(parseNodeName),
    defaultText: "n1, n2, ...",
    argument: "NAME",
    help: "cluster: name for a new node, saved in its data directory",
  };
  readonly "advertise": Setting<AdvertisedAddress | undefined> = {
    type: parsed(parseAdvertised),
    argument: "ADDRESS",
    help: "cluster: host or host:port where other nodes reach this one, if detection fails",
    details: "Needed in containers and behind NAT.",
  };
  readonly "label": Setting<readonly string[] | undefined> = {
    type: parsed(parseLabels),
    argument: "KEY=VALUE",
    isRepeatable: true,
    help: "cluster: node label, such as zone=a; kept until you set other labels",
  };
  readonly "cluster-peers": Setting<ReadonlyMap<string, PeerAddress> | undefined> = {
    type: parsed(parsePeers),
    argument: "LIST",
    help: "cluster: two or more founding nodes, as n1=host:port,n2=host:port; each needs --name",
  };
  readonly "peer-port": Setting<number | undefined> = {
    type: port,
    defaultText: "--resp-port + 2 (7381), or the port in --cluster-peers",
    argument: "PORT",
    help: "cluster: port for peer connections",
  };
  readonly "peer-bind": Setting<string | undefined> = {
    type: text,
    defaultText: "all addresses, or 127.0.0.1 for a cluster on one machine",
    argument: "ADDRESS",
    help: "cluster: address to listen on for peers",
  };
  readonly "peer-tls": Setting<string | undefined> = {
    type: text,
    defaultText: "--tls, if it has ca.crt",
    argument: "DIR",
    help: "cluster: directory with tls.crt, tls.key and ca.crt for peer connections",
  };
  readonly "shards": Setting<number | undefined> = {
    type: integer(1, shardsMax),
    defaultText: "1",
    argument: "N",
    help: "initial number of shards. A growing cluster splits them automatically",
    details:
      "[Splitting](../operate/shards.md#split-a-shard) starts above three nodes. Until the first split, a node with a different value does not start.",
  };
  readonly "split-load": Setting<number> = {
    type: integer(1, 1_000_000_000),
    default: 2_000,
    argument: "N",
    help: "cluster: minimum commands per second at which a shard is split for load",
    details: "Use the same value on every node. See [the planner](../design/sharding.md#planner).",
  };
  readonly "replicas": Setting<number | undefined> = {
    type: integer(1, 7),
    defaultText: "3, or 2 in a datastore",
    argument: "N",
    help: "replicas per shard in a new cluster: 1, 3, 5 or 7, or 1 to 7 in a datastore",
    details: "In a smaller cluster, every node stores every shard.",
  };
  readonly "commit-protocol": Setting<"2pc" | "3pc"> = {
    type: checked(z.enum(["2pc", "3pc"])),
    default: "2pc",
    argument: "PROTOCOL",
    help: "default commit protocol for cross-shard transactions: 2pc or 3pc",
    details: "May differ between nodes. See [the comparison](../design/commit-protocols.md).",
  };
  readonly "engine": Setting<EngineName | undefined> = {
    type: checked(z.enum(engineNames, { error: ({ input }) => notAnEngine(input) })),
    defaultText: "local, or raft in a cluster",
    argument: "ENGINE",
    help: `engine for a new built-in log: ${engineNames.join(", ")}. To change it later, use quipu engine switch`,
    details: "See [engines](../operate/engines.md).",
  };
  readonly "etcd-quota-mebibytes": SharedSetting<number> = {
    type: integer(16, 1_048_576),
    default: 2048,
    argument: "MIB",
    isShared: true,
    help: "etcd: its --quota-backend-bytes, in MiB, unless it reports a smaller one; writes stop at 80% of it",
  };
  readonly "etcd-history-seconds": SharedSetting<number | undefined> = {
    type: integer(0, 31_536_000),
    defaultText: "300 while etcd has only Quipu's keys",
    argument: "SECONDS",
    isShared: true,
    help: "etcd: delete older revisions, also those of its other clients; 0 leaves compaction to you",
  };
}

export type SettingName = keyof SettingTable;
export type SettingValue<Name extends SettingName> = ReturnType<SettingTable[Name]["type"]>;

export const settings: Readonly<Record<SettingName, SettingRow>> = new SettingTable();
export const settingNames: readonly SettingName[] = Object.keys(settings) as SettingName[];

/** The names of the rows with `isShared`. */
export type SharedRowName = {
  [Name in Exclude<SettingName, "change-settings">]: SettingTable[Name] extends { readonly isShared: true }
    ? Name
    : never;
}[Exclude<SettingName, "change-settings">];
export const sharedRowNames: readonly SharedRowName[] = settingNames.filter(
  (name): name is SharedRowName => settings[name].isShared === true,
);

/** A name that `--change-settings` accepts: a shared row, or a group of rows that are shared as a whole. */
export type SharedName = "login" | "tls" | "archive" | "webhook" | SharedRowName;
export const sharedNames: readonly SharedName[] = ["login", "tls", "archive", "webhook", ...sharedRowNames];

function sharedName(word: string, where: string): SharedName {
  const name = sharedNames.find((each) => each === word);
  if (name !== undefined) return name;
  throw invalidConfiguration(
    `${where}: ${JSON.stringify(word)} is not a cluster-wide setting: ${sharedNames.join(", ")}`,
  );
}

type CamelCase<Name> = Name extends `${infer First}-${infer Rest}` ? `${First}${Capitalize<CamelCase<Rest>>}` : Name;

/** The value of each row, or its default. */
export type SettingValues = { readonly [Name in SettingName as CamelCase<Name>]: SettingValue<Name> };

export interface ArchiveSettings {
  readonly location: string;
  readonly keyFile: string | undefined;
}

/**
 * A complete and validated configuration: the values of the rows, and the fields below, which the loader combines from
 * several rows.
 */
export interface Configuration extends Omit<SettingValues, "tls" | "archive" | "commitProtocol"> {
  /** Empty for a node in a datastore that has no `--data`. Its owner then sets a temporary one. */
  readonly dataDirectory: string;
  readonly httpPort: number;
  readonly clusterPort: number;
  /** Undefined if clients connect without TLS. */
  readonly tls: ClientTls | undefined;
  /** Undefined without `--archive`. The node may still have `archiveKeyFile`, for the archive of its cluster. */
  readonly archive: ArchiveSettings | undefined;
  /** The secrets that sign warnings. Without `--webhook` they are for the webhook of the cluster. */
  readonly webhookSecrets: readonly Uint8Array[];
  /** The tokens of the user admin. Undefined if everyone who reaches the server may do everything. */
  readonly adminSecrets: SecretList | undefined;
  /** Undefined for a node without cluster settings. */
  readonly cluster: ClusterSettings | undefined;
  readonly commitProtocol: CommitProtocol;
  /** The settings for connecting to the datastore. Undefined with an own log. */
  readonly service: ServiceSettings | undefined;
}

/** Returns the name of a setting in {@link SettingValues}, which is also its name among the options of commander. */
export function fieldOf(name: SettingName): keyof SettingValues {
  return name.replaceAll(/-([a-z])/g, (_match, letter: string) => letter.toUpperCase()) as keyof SettingValues;
}

export function variableOf(name: string): string {
  return `QUIPU_${name.toUpperCase().replaceAll("-", "_")}`;
}

/** Returns the default of a setting in words, or undefined if it is off or empty by default. */
export function defaultTextOf({ default: value, defaultText }: SettingRow): string | undefined {
  return typeof value === "string" || typeof value === "number" ? String(value) : defaultText;
}
