/**
 * The settings of a server. Each is one row of {@link SettingTable}; the loader, `quipu start --help`, the settings that
 * a cluster shares and docs/reference/settings.md all derive from it. The row `resp-port` is the flag `--resp-port`, the
 * variable `QUIPU_RESP_PORT`, the YAML key `resp-port` and the field `respPort` of {@link Configuration}.
 */
import { type EngineName, engineNames, notAnEngine, type PeerAddress } from "@quipu/core";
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
  invalidConfiguration,
  listOf,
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
      "It is required, except with `--datastore`, where it is only a cache and by default temporary. See [data directory](../operate/configuration.md#data-directory).",
  };
  readonly "datastore": Setting<DatastoreUrl | undefined> = {
    type: parsed(parseDatastoreUrl),
    argument: "URL",
    help: "keep all data in postgres://user@host/database, etcd://host:2379 or zookeeper://host:2181. All nodes with the same URL form a cluster",
    details: "See [run on PostgreSQL](../operate/datastore.md).",
  };
  readonly "datastore-password-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: "file with the password of the user in the URL of the datastore",
    details: "See [replace secrets](../operate/secrets.md#the-database-password).",
  };
  readonly "datastore-password": Setting<string | undefined> = {
    type: text,
    isSecret: true,
    help: "the password of the user in the URL of the datastore",
  };
  readonly "datastore-tls": Setting<string | undefined> = {
    type: text,
    argument: "DIR",
    help: "directory with the ca.crt of the datastore, and tls.crt and tls.key if it wants a client certificate",
  };
  readonly "bind": Setting<string> = {
    type: text,
    default: "127.0.0.1",
    argument: "ADDRESS",
    help: "address for clients; one that other machines can reach requires --admin-secret-file",
  };
  readonly "resp-port": Setting<number> = {
    type: port,
    default: 7379,
    argument: "PORT",
    help: "port for the Redis protocol; 0 chooses a free port",
  };
  readonly "http-port": Setting<number | undefined> = {
    type: port,
    defaultText: "--resp-port + 1 (7380)",
    argument: "PORT",
    help: "port for HTTP; 0 chooses a free port",
  };
  readonly "cluster-port": Setting<number | undefined> = {
    type: port,
    defaultText: "--resp-port + 3 (7382)",
    argument: "PORT",
    help: "port for Redis Cluster clients; 0 chooses a free port",
    details: "See [Redis Cluster clients](resp.md#redis-cluster-clients).",
  };
  readonly "tls": Setting<string | undefined> = {
    type: text,
    argument: "DIR",
    help: "directory with tls.crt and tls.key (PEM): clients have to use TLS on every port. With ca.crt, the nodes of a cluster use it too",
    details: "See [TLS](../operate/configuration.md#tls).",
  };
  readonly "tls-optional": Setting<boolean> = {
    type: flag,
    default: false,
    help: "with --tls: clients and other nodes may also connect without TLS, while you switch a running cluster or its clients to TLS",
  };
  readonly "require-client-certificates": Setting<boolean> = {
    type: flag,
    default: false,
    help: "with --tls: clients need a certificate from an authority in its ca.crt",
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
    help: "without users: host names under which web pages may use HTTP, separated by commas; localhost and IP addresses are always allowed",
    details: "See [web pages](../operate/configuration.md#web-pages).",
  };
  readonly "max-clients": SharedSetting<number> = {
    type: integer(1, 1_000_000),
    default: clientsMaxDefault,
    argument: "N",
    isShared: true,
    help: "maximum number of client connections, all ports together; lower if the process may not open so many files",
    details:
      "`CONFIG GET maxclients` shows the actual limit. 32 connections are reserved for HTTP, so that health checks always work.",
  };
  readonly "client-memory-mebibytes": SharedSetting<number | undefined> = {
    type: integer(1, 1_048_576),
    defaultText: "a quarter of the memory",
    argument: "MIB",
    isShared: true,
    help: "memory for all clients together: unfinished commands, open MULTIs, WATCH lists, unread replies. Above it, the server disconnects the largest client of the user who holds most",
    details:
      "Redis does the same with `maxmemory-clients`. The memory is the lowest of: memory of the machine, limit of the container, heap limit of Node.js.",
  };
  readonly "request-steps": SharedSetting<number> = {
    type: integer(requestStepsRange.min, requestStepsRange.max),
    default: defaultLimits.requestStepsMax,
    argument: "N",
    isShared: true,
    help: "steps that one request may take, with all its scripts and patterns. Other clients wait up to 100 ms for each million",
    details: "See [steps](resp.md#steps).",
  };
  readonly "memory-mebibytes": Setting<number | undefined> = {
    type: integer(512, 16_777_216),
    defaultText: "that of the machine or the container",
    argument: "MIB",
    help: "memory that this node may use. At 85 % of it, new keys are refused, and existing ones go on counting",
    details: "Set it if other programs run on the machine. See [sizing](../operate/sizing.md).",
  };
  readonly "checkpoint-seconds": Setting<number> = {
    type: checked(z.coerce.number().min(1).max(86_400)),
    default: 5,
    argument: "SECONDS",
    help: "pause between checkpoints while data changes; a restart replays the log since the last one",
  };
  readonly "archive": Setting<string | undefined> = {
    type: text,
    argument: "LOCATION",
    help: "directory or s3://BUCKET/PREFIX to which every change goes some seconds later, so that a restore can go back to any moment; the same as for quipu backup",
    details:
      "In a cluster, all nodes have to share a directory, under the same path. See [the archive](../operate/backup.md#lose-seconds-not-a-day).",
  };
  readonly "archive-key-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: "encrypt the archive with the key in this file; the same as --key-file of quipu backup",
  };
  readonly "standby-of": Setting<readonly string[] | undefined> = {
    type: listOf(httpAddress),
    argument: "URL",
    isRepeatable: true,
    help: "HTTP address of a node of the primary cluster. This server is its standby: it answers reads, and can be promoted (quipu cluster promote-standby)",
    details: "See [standby clusters](../operate/standby-clusters.md).",
  };
  readonly "webhook": Setting<string | undefined> = {
    type: parsed(webhookUrl),
    argument: "URL",
    help: "where to send the warnings of rules (Q.RULE SET stock: WARN BELOW 10), signed",
    details: "See [warnings](../guides/live-counters.md#send-warnings-to-your-application).",
  };
  readonly "webhook-secret-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: 'file with the secret that signs the warnings: echo "whsec_$(openssl rand -base64 32)"',
    details:
      "A secret is `whsec_` and 24 to 64 random bytes in Base64. With several, one per line, each message gets one signature per secret.",
  };
  readonly "webhook-secret": Setting<string | undefined> = {
    type: text,
    isSecret: true,
    help: "the secret that signs the warnings",
  };
  readonly "trust-clock": Setting<boolean> = {
    type: flag,
    default: false,
    help: "after a start, trust the machine's clock at once if it is far ahead of the data, instead of after a minute",
    details: "See [clock](../operate/configuration.md#clock).",
  };
  readonly "log-level": Setting<LogLevel> = {
    type: checked(z.enum(logLevels)),
    default: "info",
    argument: "LEVEL",
    help: `what to log, as JSON lines on standard error: ${logLevels.join(", ")}`,
  };
  readonly "admin-secret-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: "file with the token of the first user, admin: clients then have to log in (quipu user)",
    details: "See [users](../operate/configuration.md#users).",
  };
  readonly "admin-secret": Setting<string | undefined> = {
    type: text,
    isSecret: true,
    help: "the token of the user admin",
  };
  readonly "change-settings": Setting<readonly SharedName[]> = {
    type: listOf(sharedName),
    default: [],
    argument: "LIST",
    isRepeatable: true,
    help: "the whole cluster gets this node's values of these settings, which all its nodes share",
    details: "See [change a setting](../operate/configuration.md#change-a-setting).",
  };
  readonly "cluster-secret-file": Setting<string | undefined> = {
    type: text,
    argument: "FILE",
    help: "cluster: file with the secret that all nodes share, at least 16 bytes; with it, an empty server joins a cluster or waits for quipu cluster init",
    details: "See [create a cluster](../operate/operations.md#create-a-cluster).",
  };
  readonly "cluster-secret": Setting<string | undefined> = {
    type: text,
    isSecret: true,
    help: "cluster: the secret that all nodes share",
  };
  readonly "join": Setting<readonly PeerAddress[] | undefined> = {
    type: listOf(parsePeerAddress),
    argument: "ADDRESS",
    isRepeatable: true,
    help: "cluster: host:port of some nodes, which may include this one; a server with an empty data directory joins their cluster",
    details: "A server that belongs to a cluster ignores it.",
  };
  readonly "name": Setting<string | undefined> = {
    type: parsed(parseNodeName),
    defaultText: "n1, n2, ...",
    argument: "NAME",
    help: "cluster: name of a new node; later starts find it in the data directory",
  };
  readonly "advertise": Setting<AdvertisedAddress | undefined> = {
    type: parsed(parseAdvertised),
    argument: "ADDRESS",
    help: "cluster: host or host:port at which the other nodes reach this one, if it cannot find out by itself",
    details: "It is needed in containers and behind address translation.",
  };
  readonly "label": Setting<readonly string[] | undefined> = {
    type: parsed(parseLabels),
    argument: "KEY=VALUE",
    isRepeatable: true,
    help: "cluster: a property of this node, for example zone=a; kept until other labels are given",
  };
  readonly "cluster-peers": Setting<ReadonlyMap<string, PeerAddress> | undefined> = {
    type: parsed(parsePeers),
    argument: "LIST",
    help: "cluster: two or more nodes that create a new cluster together, n1=host:port,n2=host:port,...; each needs --name",
  };
  readonly "peer-port": Setting<number | undefined> = {
    type: port,
    defaultText: "--resp-port + 2 (7381), or the port in --cluster-peers",
    argument: "PORT",
    help: "cluster: port for the other nodes",
  };
  readonly "peer-bind": Setting<string | undefined> = {
    type: text,
    defaultText: "every address, or 127.0.0.1 if this node is known by that",
    argument: "ADDRESS",
    help: "cluster: address for the other nodes",
  };
  readonly "peer-tls": Setting<string | undefined> = {
    type: text,
    defaultText: "--tls, if it has ca.crt",
    argument: "DIR",
    help: "cluster: directory with tls.crt, tls.key and ca.crt for connections between nodes",
  };
  readonly "shards": Setting<number | undefined> = {
    type: integer(1, shardsMax),
    defaultText: "1",
    argument: "N",
    help: "number of shards of a new server or cluster, each with its own log and leader. A growing cluster splits them by itself",
    details:
      "It [does so](../operate/operations.md#split-a-shard-by-hand) once it has more than three nodes. Until the first split, a node does not start with another number.",
  };
  readonly "split-load": Setting<number> = {
    type: integer(1, 1_000_000_000),
    default: 2_000,
    argument: "N",
    help: "cluster: commands per second below which the planner does not split a shard for its load",
    details: "Give every node the same number. See [the planner](../design/sharding.md#planner).",
  };
  readonly "replicas": Setting<number | undefined> = {
    type: integer(1, 7),
    defaultText: "3, in a datastore 2",
    argument: "N",
    help: "number of nodes of a new cluster that have each shard, once there are more nodes: 1, 3, 5 or 7, in a datastore 1 to 7",
    details: "Until then every node has every shard.",
  };
  readonly "commit-protocol": Setting<"2pc" | "3pc"> = {
    type: checked(z.enum(["2pc", "3pc"])),
    default: "2pc",
    argument: "PROTOCOL",
    help: "how transactions over several shards commit, unless they say it themselves: 2pc or 3pc",
    details: "Nodes may differ. See [the comparison](../design/commit-protocols.md).",
  };
  readonly "engine": Setting<EngineName | undefined> = {
    type: checked(z.enum(engineNames, { error: ({ input }) => notAnEngine(input) })),
    defaultText: "local, in a cluster raft",
    argument: "ENGINE",
    help: `what stores a new own log: ${engineNames.join(", ")}. To move an existing log: quipu engine switch`,
    details: "See [engines](../operate/engines.md).",
  };
  readonly "etcd-quota-mebibytes": SharedSetting<number> = {
    type: integer(16, 1_048_576),
    default: 2048,
    argument: "N",
    isShared: true,
    help: "etcd: its --quota-backend-bytes in MiB, which Quipu cannot query; writes stop at 80 % of it",
  };
  readonly "etcd-history-seconds": SharedSetting<number> = {
    type: integer(0, 31_536_000),
    default: 300,
    argument: "SECONDS",
    isShared: true,
    help: "etcd: compact revisions that are older, for all users of that etcd; 0: never, so you have to",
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
    `${where}: ${JSON.stringify(word)} is not a setting of the cluster: ${sharedNames.join(", ")}`,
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
