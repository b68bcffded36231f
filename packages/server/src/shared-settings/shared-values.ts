/**
 * The values of the settings that all nodes of a cluster share, and the code that reads a node's own values from its
 * flags. Secrets appear only as hashes.
 */
import { createHash } from "node:crypto";
import path from "node:path";
import { z } from "zod";
import { isAddress, readKey } from "../backup/place.ts";
import {
  type Configuration,
  fieldOf,
  settings,
  type SettingValue,
  type SharedName,
  sharedNames,
  type SharedRowName,
  sharedRowNames,
} from "../config/settings.ts";
import { hashOf } from "../users/users.ts";

/** The TLS requirements for clients, from the weakest to the strictest. */
export const tlsLevels = ["optional", "required", "client-certificates"] as const;
export type TlsLevel = (typeof tlsLevels)[number];

type SharedRows = { readonly [Name in SharedRowName]?: SettingValue<Name> | undefined };

/** The values of the shared settings. An absent setting is off, or has its default. */
export interface SharedValues extends SharedRows {
  /** The hashes of the admin user's tokens. */
  readonly login?: readonly string[] | undefined;
  readonly tls?: TlsLevel | undefined;
  /** The location of the archive. `key` is the hash of its encryption key. */
  readonly archive?: { readonly place: string; readonly key?: string | undefined } | undefined;
  /** The URL of the webhook. `secrets` are the hashes of the secrets that sign its messages. */
  readonly webhook?: { readonly url: string; readonly secrets: readonly string[] } | undefined;
}

const texts = z.array(z.string());

export const sharedValuesSchema: z.ZodType<SharedValues> = z.object({
  login: texts.optional(),
  tls: z.enum(tlsLevels).optional(),
  archive: z.object({ place: z.string(), key: z.string().optional() }).optional(),
  webhook: z.object({ url: z.string(), secrets: texts }).optional(),
  ...Object.fromEntries(
    sharedRowNames.map((name) => [name, z.transform((value) => settings[name].type(value, name)).optional()]),
  ),
});

/** The settings that a node was started with. A joining node sends them to the cluster. */
export interface OwnSettings {
  readonly values: SharedValues;
  /**
   * The hash of the node's archive key. A node may have this key and the webhook secrets without `--archive` and
   * `--webhook`, to use them with the cluster's settings.
   */
  readonly archiveKey?: string | undefined;
  readonly webhookSecrets: readonly string[];
  /** The settings named in `--change-settings`, for which the cluster should adopt this node's values. */
  readonly changes: readonly SharedName[];
}

export const ownSettingsSchema: z.ZodType<OwnSettings> = z.object({
  values: sharedValuesSchema,
  archiveKey: z.string().optional(),
  webhookSecrets: texts,
  changes: z.array(z.enum(sharedNames)),
});

/**
 * Extracts a node's own values from its configuration. Throws INVALID_CONFIGURATION if the key of the archive cannot be
 * read.
 */
export function ownSettingsOf(configuration: Configuration): OwnSettings {
  const { adminSecrets, archive, webhook } = configuration;
  const key = readKey(archiveKeyFileOf(configuration));
  const archiveKey = key && hashOfSecret(key);
  const webhookSecrets = sorted(configuration.webhookSecrets.map(hashOfSecret));
  const rows = sharedRowNames.map((name) => [name, configuration[fieldOf(name)]] as const);
  const values: SharedValues = {
    login: adminSecrets.length === 0 ? undefined : sorted(adminSecrets.map(hashOf)),
    tls: tlsLevelOf(configuration),
    // Make the path absolute, because other nodes have another working directory.
    archive: archive && {
      place: isAddress(archive.place) ? archive.place : path.resolve(archive.place),
      key: archiveKey,
    },
    webhook: webhook === undefined ? undefined : { url: webhook, secrets: webhookSecrets },
    ...Object.fromEntries(rows.filter(([name, value]) => value !== settings[name].default)),
  };
  return { values, archiveKey, webhookSecrets, changes: configuration.changeSettings };
}

export function archiveKeyFileOf({ archive, archiveKeyFile }: Configuration): string | undefined {
  return archive?.keyFile ?? archiveKeyFile;
}

function tlsLevelOf({ tls }: Configuration): TlsLevel | undefined {
  if (tls === undefined) return undefined;
  if (tls.requiresClientCertificate) return "client-certificates";
  return tls.files.isOptional ? "optional" : "required";
}

/**
 * Hashes a secret with a prefix. A plain SHA-256 would reveal the secret in effect, because HMAC uses that hash in
 * place of a long key (RFC 2104 §2).
 */
function hashOfSecret(secret: Uint8Array): string {
  return createHash("sha256").update("quipu setting ").update(secret).digest("hex");
}

function sorted(list: readonly string[]): readonly string[] {
  return [...new Set(list)].toSorted();
}

/**
 * Formats a setting for display, or returns undefined if it is absent. Every user may read the text, so it omits hashes
 * and the path of the webhook.
 */
export function textOfValue(values: SharedValues, name: SharedName): string | undefined {
  const { archive, webhook } = values;
  const value = values[name];
  if (value === undefined) return undefined;
  if (name === "login") return "required";
  if (name === "archive") return `${archive?.place}${archive?.key === undefined ? "" : " (encrypted)"}`;
  if (name === "webhook") return new URL(webhook?.url ?? "").origin;
  return typeof value === "object" ? (value as readonly string[]).join(",") : String(value);
}
