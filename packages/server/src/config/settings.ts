/**
 * The settings of a server: one table for flags, environment and file, so that the three always agree. A setting
 * `resp-port` is the flag `--resp-port`, the variable `QUIPU_RESP_PORT` and the YAML key `resp-port`.
 */
import { type EngineName, engineNames } from "@quipu/core";
import { clientsMaxDefault } from "@quipu/platform/connections/client-slots";
import { type LogLevel, logLevels } from "@quipu/platform/process/log";
import type { ClientTls } from "@quipu/platform/tls/tls-listener";
import { shardsMax } from "@quipu/routing";
import type { CommitProtocol } from "@quipu/state";
import { z } from "zod";
import type { WebhookSettings } from "../webhook/webhook.ts";
import type { ClusterSettings } from "./cluster-settings.ts";
import type { ServiceSettings } from "./service-settings.ts";
import { type SharedName, sharedNames } from "./shared-names.ts";

const port = z.coerce.number().int().min(0).max(65_535);
/** Flags and variables are text; YAML has real booleans. */
const flag = z.union([z.boolean(), z.enum(["true", "false"]).transform((text) => text === "true")]);
const text = z.string().min(1);

interface Setting<T> {
  readonly schema: z.ZodType<T>;
  readonly default?: T;
  /** Shown in `--help` and docs/configuration.md. */
  readonly description: string;
  /** The placeholder in `--help`; absent for a switch without a value. */
  readonly argument?: string;
  /** True if the flag may be given several times. In the environment and the file, values are separated by commas. */
  readonly isRepeatable?: true;
  /**
   * True for a secret, which is read only from the environment or a file, because every user of the machine can see
   * flags.
   */
  readonly environmentOnly?: true;
}

interface Settings {
  readonly data: Setting<string>;
  readonly bind: Setting<string>;
  readonly "resp-port": Setting<number>;
  readonly "http-port": Setting<number>;
  readonly "cluster-port": Setting<number>;
  readonly tls: Setting<string>;
  readonly "tls-optional": Setting<boolean>;
  readonly "require-client-certificates": Setting<boolean>;
  readonly "allow-flush": Setting<boolean>;
  readonly "allowed-hosts": Setting<string>;
  readonly "max-clients": Setting<number>;
  readonly "client-memory-mebibytes": Setting<number>;
  readonly "checkpoint-seconds": Setting<number>;
  readonly archive: Setting<string>;
  readonly "archive-key-file": Setting<string>;
  readonly "standby-of": Setting<string>;
  readonly webhook: Setting<string>;
  readonly "webhook-secret-file": Setting<string>;
  readonly "webhook-secret": Setting<string>;
  readonly "trust-clock": Setting<boolean>;
  readonly "log-level": Setting<LogLevel>;
  readonly "admin-secret-file": Setting<string>;
  readonly "admin-secret": Setting<string>;
  readonly tokens: Setting<string>;
  readonly "change-settings": Setting<string>;
  readonly name: Setting<string>;
  readonly join: Setting<string>;
  readonly advertise: Setting<string>;
  readonly label: Setting<string>;
  readonly "cluster-peers": Setting<string>;
  readonly "cluster-secret-file": Setting<string>;
  readonly "cluster-secret": Setting<string>;
  readonly "peer-port": Setting<number>;
  readonly "peer-bind": Setting<string>;
  readonly "peer-tls": Setting<string>;
  readonly shards: Setting<number>;
  readonly replicas: Setting<number>;
  readonly "commit-protocol": Setting<"2pc" | "3pc">;
  readonly engine: Setting<EngineName>;
  readonly endpoints: Setting<string>;
  readonly "etcd-endpoints": Setting<string>;
  readonly "zookeeper-endpoints": Setting<string>;
  readonly "postgresql-endpoints": Setting<string>;
  readonly "engine-prefix": Setting<string>;
  readonly "engine-user": Setting<string>;
  readonly "engine-password": Setting<string>;
  readonly "engine-tls": Setting<string>;
  readonly "etcd-quota-mebibytes": Setting<number>;
  readonly "etcd-history-seconds": Setting<number>;
}

/** All settings. */
export const settings: Settings = {
  data: { schema: text, argument: "DIR", description: "data directory; created if needed" },
  bind: {
    schema: text,
    default: "127.0.0.1",
    argument: "ADDRESS",
    description: "address for clients; one that other machines can reach requires --admin-secret-file",
  },
  "resp-port": {
    schema: port,
    default: 7379,
    argument: "PORT",
    description: "port for the Redis protocol; 0 chooses a free port",
  },
  "http-port": {
    schema: port,
    argument: "PORT",
    description: "port for HTTP; default --resp-port + 1 (7380), 0 chooses a free port",
  },
  "cluster-port": {
    schema: port,
    argument: "PORT",
    description: "port for Redis Cluster clients; default --resp-port + 3 (7382), 0 chooses a free port",
  },
  tls: {
    schema: text,
    argument: "DIR",
    description:
      "directory with tls.crt and tls.key (PEM): clients have to use TLS on every port. With ca.crt, the nodes of a cluster use it too",
  },
  "tls-optional": {
    schema: flag,
    default: false,
    description:
      "with --tls: clients and other nodes may also connect without TLS, while you switch a running cluster or its clients to TLS",
  },
  "require-client-certificates": {
    schema: flag,
    default: false,
    description: "with --tls: clients need a certificate from an authority in its ca.crt",
  },
  "allow-flush": { schema: flag, default: false, description: "allow FLUSHALL and FLUSHDB" },
  "allowed-hosts": {
    schema: text,
    argument: "LIST",
    description:
      "without users: host names under which web pages may use HTTP, separated by commas; localhost and IP addresses are always allowed",
  },
  "max-clients": {
    schema: z.coerce.number().int().min(1).max(1_000_000),
    default: clientsMaxDefault,
    argument: "N",
    description:
      "maximum number of client connections, all ports together; lower if the process may not open so many files",
  },
  "client-memory-mebibytes": {
    schema: z.coerce.number().int().min(1).max(1_048_576),
    argument: "MIB",
    description:
      "memory for all clients together: unfinished commands, open MULTIs, unread replies; default a quarter of the memory. Above it, the server disconnects the client that uses most",
  },
  "checkpoint-seconds": {
    schema: z.coerce.number().min(1).max(86_400),
    default: 5,
    argument: "SECONDS",
    description: "pause between checkpoints while data changes; a restart replays the log since the last one",
  },
  archive: {
    schema: text,
    argument: "PLACE",
    description:
      "directory or s3://BUCKET/PREFIX to which every change goes some seconds later, so that a restore can go back to any moment; the same as for quipu backup",
  },
  "archive-key-file": { schema: text, argument: "FILE", description: "encrypt the archive with the key in this file" },
  "standby-of": {
    schema: text,
    argument: "URL",
    isRepeatable: true,
    description:
      "HTTP address of a node of the primary cluster. This server is its standby: it answers reads, and can be promoted (quipu cluster promote-standby)",
  },
  webhook: {
    schema: text,
    argument: "URL",
    description: "where to send the warnings of rules (Q.RULE SET stock: WARN BELOW 10), signed",
  },
  "webhook-secret-file": {
    schema: text,
    argument: "FILE",
    description: 'file with the secret that signs them: echo "whsec_$(openssl rand -base64 32)"',
  },
  "webhook-secret": { schema: text, environmentOnly: true, description: "the secret itself" },
  "trust-clock": {
    schema: flag,
    default: false,
    description:
      "after a start, trust the machine's clock at once if it is far ahead of the data, instead of after a minute",
  },
  "log-level": {
    schema: z.enum(logLevels),
    default: "info",
    argument: "LEVEL",
    description: `what to log on standard error: ${logLevels.join(", ")}`,
  },
  "admin-secret-file": {
    schema: text,
    argument: "FILE",
    description: "file with the token of the first user, admin: clients then have to log in (quipu user)",
  },
  "admin-secret": { schema: text, environmentOnly: true, description: "the token itself" },
  tokens: {
    schema: text,
    environmentOnly: true,
    description: "more tokens of the user admin, separated by commas, for example while you replace its secret",
  },
  "change-settings": {
    schema: text,
    argument: "LIST",
    isRepeatable: true,
    description: `the whole cluster gets this node's values of these settings, which all its nodes share: ${sharedNames.join(", ")}`,
  },
  "cluster-secret-file": {
    schema: text,
    argument: "FILE",
    description: "cluster: file with the secret that all nodes share; with it, other nodes can join this server",
  },
  "cluster-secret": { schema: text, environmentOnly: true, description: "cluster: the secret itself" },
  join: {
    schema: text,
    argument: "ADDRESS",
    isRepeatable: true,
    description: "cluster: host:port of any running node; a server with an empty data directory joins its cluster",
  },
  name: {
    schema: text,
    argument: "NAME",
    description: "cluster: name of this node; default n1, n2, ..., and later the one in the data directory",
  },
  advertise: {
    schema: text,
    argument: "ADDRESS",
    description: "cluster: host or host:port at which the other nodes reach this one, if it cannot find out by itself",
  },
  label: {
    schema: text,
    argument: "KEY=VALUE",
    isRepeatable: true,
    description: "cluster: a property of this node, for example zone=a; kept until other labels are given",
  },
  "cluster-peers": {
    schema: text,
    argument: "LIST",
    description: "cluster: nodes that create a new cluster together, n1=host:port,n2=host:port,...",
  },
  "peer-port": {
    schema: port,
    argument: "PORT",
    description: "cluster: port for the other nodes; default --resp-port + 2 (7381), or the port in --cluster-peers",
  },
  "peer-bind": {
    schema: text,
    argument: "ADDRESS",
    description:
      "cluster: address for the other nodes; default every address, or 127.0.0.1 if this node is known by that",
  },
  "peer-tls": {
    schema: text,
    argument: "DIR",
    description: "cluster: the same for connections between nodes, with ca.crt; default --tls, if it has ca.crt",
  },
  shards: {
    schema: z.coerce.number().int().min(1).max(shardsMax),
    argument: "N",
    description:
      "number of shards of a new server or cluster, each with its own log and leader; 1 by default. A growing cluster splits them by itself",
  },
  replicas: {
    schema: z.coerce
      .number()
      .refine(
        (count) => [1, 3, 5, 7].includes(count),
        "a shard has 1, 3, 5 or 7 replicas, so that a majority is clear",
      ),
    argument: "N",
    description:
      "number of nodes of a new cluster that have each shard, once there are more nodes: 1, 3, 5 or 7; 3 by default",
  },
  "commit-protocol": {
    schema: z.enum(["2pc", "3pc"]),
    argument: "PROTOCOL",
    description: "how transactions over several shards commit, unless they say it themselves",
    default: "2pc",
  },
  engine: {
    schema: z.enum(engineNames),
    argument: "ENGINE",
    description: `what stores a new log: ${engineNames.join(", ")}; default local, in a cluster raft. To move an existing log: quipu engine switch`,
  },
  endpoints: {
    schema: text,
    argument: "LIST",
    description:
      "etcd, zookeeper, postgresql: addresses of the service, separated by commas; for example postgres://user@host/database",
  },
  "etcd-endpoints": {
    schema: text,
    argument: "LIST",
    description: "addresses of etcd, to which quipu engine switch etcd may move the log",
  },
  "zookeeper-endpoints": {
    schema: text,
    argument: "LIST",
    description: "addresses of ZooKeeper, to which quipu engine switch zookeeper may move the log",
  },
  "postgresql-endpoints": {
    schema: text,
    argument: "LIST",
    description:
      "addresses of PostgreSQL (postgres://user@host/database), to which quipu engine switch postgresql may move the log",
  },
  "engine-prefix": {
    schema: text,
    argument: "PREFIX",
    description:
      "etcd, zookeeper: store the keys below this prefix; default /quipu. postgresql: store the tables in this schema; default quipu",
  },
  "engine-user": {
    schema: text,
    argument: "NAME",
    description: "etcd, zookeeper: user name; postgresql: instead of the one in the address",
  },
  "engine-password": {
    schema: text,
    environmentOnly: true,
    description: "etcd, zookeeper, postgresql: password of the user",
  },
  "engine-tls": {
    schema: text,
    argument: "DIR",
    description:
      "etcd, postgresql: directory with ca.crt, the authority of its certificates; with tls.crt and tls.key, Quipu shows a certificate too",
  },
  "etcd-quota-mebibytes": {
    schema: z.coerce.number().int().min(16).max(1_048_576),
    default: 2048,
    argument: "N",
    description: "etcd: its --quota-backend-bytes in MiB; writes stop at 80 % of it",
  },
  "etcd-history-seconds": {
    schema: z.coerce.number().int().min(0).max(31_536_000),
    default: 300,
    argument: "SECONDS",
    description: "etcd: compact revisions that are older, for all users of that etcd; 0: never",
  },
};

export type SettingName = keyof Settings;
export const settingNames: readonly SettingName[] = Object.keys(settings) as SettingName[];

/** Names that later releases will use. They are refused with a clear message instead of "unknown setting". */
export const reservedNames: ReadonlySet<string> = new Set(["workers"]);

/** Variables that Quipu uses, but that are not settings of the server. */
export const otherVariables: ReadonlySet<string> = new Set([
  "QUIPU_CONFIG",
  "QUIPU_CA_FILE",
  "QUIPU_ENDPOINT",
  "QUIPU_LOCK_NAME",
  "QUIPU_LOCK_TOKEN",
  "QUIPU_TOKEN",
]);

export interface ArchiveSettings {
  readonly place: string;
  readonly keyFile: string | undefined;
}

/**
 * A complete and validated configuration. For a setting that the cluster shares, `SettingsController` has the value in
 * effect.
 */
export interface Configuration {
  readonly dataDirectory: string;
  readonly bind: string;
  readonly respPort: number;
  readonly httpPort: number;
  readonly clusterPort: number;
  /** Undefined if clients connect without TLS. */
  readonly tls: ClientTls | undefined;
  readonly allowFlush: boolean;
  readonly clientsMax: number;
  /** If undefined, the limit is derived from the machine's memory. */
  readonly clientMemoryBytes: number | undefined;
  /** The allowed host names, in lower case. */
  readonly allowedHosts: readonly string[];
  readonly checkpointSeconds: number;
  /** The location and key of the archive. Absent without `--archive`. */
  readonly archive?: ArchiveSettings;
  /** A key file given without `--archive`, to be used for the cluster's archive. */
  readonly archiveKeyFile?: string;
  /** The HTTP addresses of the primary cluster's nodes. Absent unless this server is a standby. */
  readonly standbyOf?: readonly string[];
  /** The receiver of warnings. Absent without `--webhook`. */
  readonly webhook?: WebhookSettings;
  /** Secrets given without `--webhook`, to be used for the cluster's webhook. */
  readonly webhookSecrets?: readonly Uint8Array[];
  /**
   * The settings for which the cluster should adopt this node's values. If absent, the node adopts those of its
   * cluster.
   */
  readonly changeSettings?: readonly SharedName[];
  readonly trustClock: boolean;
  readonly logLevel: LogLevel;
  /** The tokens of the user admin. If there are none, everyone who reaches the server may do everything. */
  readonly adminSecrets: readonly string[];
  /** Undefined for a node without cluster settings. */
  readonly cluster: ClusterSettings | undefined;
  /** The number of shards. If undefined, an existing cluster keeps its number, and a new one gets 1. */
  readonly shards: number | undefined;
  readonly replicas: number | undefined;
  readonly commitProtocol: CommitProtocol;
  /** The engine for a new log. The default is `local`, or `raft` in a cluster of several nodes. */
  readonly engine: EngineName | undefined;
  /** The settings for connecting to etcd, ZooKeeper or PostgreSQL. */
  readonly service: ServiceSettings;
}

export function describeSetting(name: SettingName): Setting<unknown> {
  return settings[name];
}

export function variableOf(name: string): string {
  return `QUIPU_${name.toUpperCase().replaceAll("-", "_")}`;
}

export function nameOfVariable(variable: string): string {
  return variable.slice("QUIPU_".length).toLowerCase().replaceAll("_", "-");
}
