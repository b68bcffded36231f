/**
 * The values of the settings that are equal on all nodes of a cluster, and how a node reads its own from its flags. Of a secret, they
 * have only a hash.
 */
import { createHash } from "node:crypto";
import path from "node:path";
import { z } from "zod";
import { isAddress, readKey } from "../backup/place.ts";
import { type Configuration, settings } from "../config/settings.ts";
import { type SharedName, sharedNames } from "../config/shared-names.ts";
import { hashOf } from "../users/users.ts";

/** Each demands more of clients than the one before. */
export const tlsLevels = ["optional", "required", "client-certificates"] as const;
export type TlsLevel = (typeof tlsLevels)[number];

/** Absent: the setting is off, or has its default. */
export interface SharedValues {
  /** Hashes of the tokens of the user admin. */
  readonly login?: readonly string[] | undefined;
  readonly tls?: TlsLevel | undefined;
  /** `key`: hash of the key that encrypts it. */
  readonly archive?: { readonly place: string; readonly key?: string | undefined } | undefined;
  /** `secrets`: hashes of those that sign its messages. */
  readonly webhook?: { readonly url: string; readonly secrets: readonly string[] } | undefined;
  readonly "allow-flush"?: true | undefined;
  readonly "allowed-hosts"?: readonly string[] | undefined;
  readonly "max-clients"?: number | undefined;
  readonly "client-memory-mebibytes"?: number | undefined;
  readonly "etcd-quota-mebibytes"?: number | undefined;
  readonly "etcd-history-seconds"?: number | undefined;
}

const texts = z.array(z.string());

export const sharedValuesSchema: z.ZodType<SharedValues> = z.object({
  login: texts.optional(),
  tls: z.enum(tlsLevels).optional(),
  archive: z.object({ place: z.string(), key: z.string().optional() }).optional(),
  webhook: z.object({ url: z.string(), secrets: texts }).optional(),
  "allow-flush": z.literal(true).optional(),
  "allowed-hosts": texts.optional(),
  "max-clients": z.number().optional(),
  "client-memory-mebibytes": z.number().optional(),
  "etcd-quota-mebibytes": z.number().optional(),
  "etcd-history-seconds": z.number().optional(),
});

/** What a node was started with. A joining node sends it to the cluster. */
export interface OwnSettings {
  readonly values: SharedValues;
  /** Hashes of its secrets. It may have them without `--archive` and `--webhook`, for those of its cluster. */
  readonly archiveKey?: string | undefined;
  readonly webhookSecrets: readonly string[];
  /** `--change-settings`: the cluster is to get this node's values of these. */
  readonly changes: readonly SharedName[];
}

export const ownSettingsSchema: z.ZodType<OwnSettings> = z.object({
  values: sharedValuesSchema,
  archiveKey: z.string().optional(),
  webhookSecrets: texts,
  changes: z.array(z.enum(sharedNames)),
});

export const mebibyte: number = 1024 * 1024;

/** Throws INVALID_CONFIGURATION if the key of the archive cannot be read. */
export function ownSettingsOf(configuration: Configuration): OwnSettings {
  const { adminSecrets, archive, webhook, allowedHosts, clientMemoryBytes, service } = configuration;
  const key = readKey(archiveKeyFileOf(configuration));
  const archiveKey = key && hashOfSecret(key);
  const webhookSecrets = sorted(webhookSecretsOf(configuration).map(hashOfSecret));
  const values: SharedValues = {
    login: adminSecrets.length === 0 ? undefined : sorted(adminSecrets.map(hashOf)),
    tls: tlsLevelOf(configuration),
    // Other nodes have another working directory.
    archive: archive && {
      place: isAddress(archive.place) ? archive.place : path.resolve(archive.place),
      key: archiveKey,
    },
    webhook: webhook && { url: webhook.url, secrets: webhookSecrets },
    "allow-flush": configuration.allowFlush ? true : undefined,
    "allowed-hosts": allowedHosts.length === 0 ? undefined : sorted(allowedHosts),
    "max-clients": unlessDefault("max-clients", configuration.clientsMax),
    "client-memory-mebibytes": clientMemoryBytes && clientMemoryBytes / mebibyte,
    "etcd-quota-mebibytes": service.etcd && unlessDefault("etcd-quota-mebibytes", service.etcd.quotaBytes / mebibyte),
    "etcd-history-seconds": service.etcd && unlessDefault("etcd-history-seconds", service.etcd.compactAfterMs / 1000),
  };
  return { values, archiveKey, webhookSecrets, changes: configuration.changeSettings ?? [] };
}

export function archiveKeyFileOf({ archive, archiveKeyFile }: Configuration): string | undefined {
  return archive?.keyFile ?? archiveKeyFile;
}

export function webhookSecretsOf({ webhook, webhookSecrets }: Configuration): readonly Uint8Array[] {
  return webhook?.secrets ?? webhookSecrets ?? [];
}

type NumberName = "max-clients" | "etcd-quota-mebibytes" | "etcd-history-seconds";

/** The value, or the default. */
export function numberOf(values: SharedValues, name: NumberName): number {
  return values[name] ?? (settings[name].default as number);
}

function unlessDefault(name: NumberName, value: number): number | undefined {
  return value === settings[name].default ? undefined : value;
}

function tlsLevelOf({ tls }: Configuration): TlsLevel | undefined {
  if (tls === undefined) return undefined;
  if (tls.requiresClientCertificate) return "client-certificates";
  return tls.files.isOptional ? "optional" : "required";
}

/** With a prefix, because HMAC uses the plain SHA-256 of a long key in place of the key (RFC 2104 §2). */
function hashOfSecret(secret: Uint8Array): string {
  return createHash("sha256").update("quipu setting ").update(secret).digest("hex");
}

function sorted(list: readonly string[]): readonly string[] {
  return [...new Set(list)].toSorted();
}

/** For people. Every user may read it, so it has no hashes, and not the path of the webhook. Undefined: the setting is absent. */
export function textOfValue(values: SharedValues, name: SharedName): string | undefined {
  const { archive, webhook } = values;
  const value = values[name];
  if (value === undefined) return undefined;
  if (name === "login") return "required";
  if (name === "archive") return `${archive?.place}${archive?.key === undefined ? "" : " (encrypted)"}`;
  if (name === "webhook") return new URL(webhook?.url ?? "").origin;
  return typeof value === "object" ? (value as readonly string[]).join(",") : String(value);
}
