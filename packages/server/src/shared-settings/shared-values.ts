/**
 * The values of the settings that all nodes of a cluster share, and the code that reads a node's own values from its
 * flags. Secrets appear only as hashes.
 */
import { createHash } from "node:crypto";
import path from "node:path";
import type { Frozen } from "@quipu/core";
import { z } from "zod";
import { isAddress, readKey } from "../backup/location.ts";
import { textOfHashes } from "../config/fingerprints.ts";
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
const tlsLevels = ["optional", "required", "client-certificates"] as const;
type TlsLevel = (typeof tlsLevels)[number];

type SharedRows = { readonly [Name in SharedRowName]?: SettingValue<Name> | undefined };

/** The values of the shared settings. An absent setting is off, or has its default. */
export interface SharedValues extends SharedRows {
  /** The hashes of the admin user's tokens. */
  readonly login?: readonly string[] | undefined;
  readonly tls?: TlsLevel | undefined;
  /** The location of the archive. `key` is the hash of its encryption key. */
  readonly archive?: { readonly location: string; readonly key?: string | undefined } | undefined;
  /** The URL of the webhook. `secrets` are the hashes of the secrets that sign its messages. */
  readonly webhook?: { readonly url: string; readonly secrets: readonly string[] } | undefined;
}

const texts = z.array(z.string());

const sharedValuesSchema: z.ZodType<SharedValues> = z.object({
  login: texts.optional(),
  tls: z.enum(tlsLevels).optional(),
  archive: z.object({ location: z.string(), key: z.string().optional() }).optional(),
  webhook: z.object({ url: z.string(), secrets: texts }).optional(),
  ...Object.fromEntries(
    sharedRowNames.map((name) => [name, z.transform((value) => settings[name].type(value, name)).optional()]),
  ),
});

/** The settings that a node was started with. A joining node sends them to the cluster. */
export type OwnSettings = Frozen<z.infer<typeof ownSettingsSchema>>;

export const ownSettingsSchema = z.object({
  values: sharedValuesSchema,
  /**
   * The hash of the node's archive key. A node may have this key and the webhook secrets without `--archive` and
   * `--webhook`, to use them with the cluster's settings.
   */
  archiveKey: z.string().optional(),
  webhookSecrets: texts,
  /** The settings named in `--change-settings`, for which the cluster should adopt this node's values. */
  changes: z.array(z.enum(sharedNames)),
});

/**
 * Extracts a node's own values from its configuration. Throws INVALID_CONFIGURATION if the key of the archive cannot be
 * read.
 */
export function ownSettingsOf(configuration: Configuration): OwnSettings {
  const { archive, webhook } = configuration;
  const key = readKey(archiveKeyFileOf(configuration));
  const archiveKey = key && hashOfSecret(key);
  const webhookSecrets = sorted(configuration.webhookSecrets.map(hashOfSecret));
  const rows = sharedRowNames.map((name) => [name, configuration[fieldOf(name)]] as const);
  const values: SharedValues = {
    login: loginOf(configuration),
    tls: tlsLevelOf(configuration),
    // Make the path absolute, because other nodes have another working directory.
    archive: archive && {
      location: isAddress(archive.location) ? archive.location : path.resolve(archive.location),
      key: archiveKey,
    },
    webhook: webhook === undefined ? undefined : { url: webhook, secrets: webhookSecrets },
    ...Object.fromEntries(rows.filter(([name, value]) => value !== settings[name].default)),
  };
  return { values, archiveKey, webhookSecrets, changes: configuration.changeSettings };
}

/** Returns the hashes of the admin's tokens that the node has now. */
export function loginOf({ adminSecrets }: Configuration): SharedValues["login"] {
  return adminSecrets && sorted(adminSecrets.values.map(hashOf));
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
  if (name === "archive") return `${archive?.location}${archive?.key === undefined ? "" : " (encrypted)"}`;
  if (name === "webhook") return new URL(webhook?.url ?? "").origin;
  return typeof value === "object" ? (value as readonly string[]).join(",") : String(value);
}

// Decides which settings a cluster has after a node has started, and whether that node can comply with them
// (docs/design/membership.md#cluster-settings).

export type StoredSettings = Frozen<z.infer<typeof storedSettingsSchema>>;

export const storedSettingsSchema = z.object({
  /** A number that grows with each change. */
  version: z.number().int(),
  /** The id of the cluster that owns the settings. Null for a single server that no node can join. */
  owner: z.string().nullable(),
  /** The {@link StartingNode.writer} of a single server with an archive. Version 1.0 doesn't store it. */
  archivedBy: z.string().optional(),
  /** True if an operator has changed the settings, which means that the bootstrap is over. */
  wasChanged: z.boolean(),
  values: sharedValuesSchema,
  /**
   * The settings that were on before a restore, or before a single server was started without them, and that no
   * operator has confirmed as off.
   */
  dropped: sharedValuesSchema,
});

export const noSettings: StoredSettings = { version: 0, owner: null, wasChanged: false, values: {}, dropped: {} };

/**
 * The settings that a new cluster does not inherit. It may be a test copy, which must not write to the archive or the
 * webhook of the original.
 */
const notInherited: readonly SharedName[] = ["tls", "archive", "webhook"];

export interface StartingNode {
  readonly own: OwnSettings;
  /** The owner that this node belongs to, as in {@link StoredSettings}. */
  readonly owner: string | null;
  /**
   * True at the first start of a node that bootstraps a cluster with others. The order in which these nodes start must
   * not matter.
   */
  readonly isInitialMember: boolean;
  /**
   * Identifies the node's cluster and data directory, so that neither a restored cluster nor a copy of the directory
   * inherits the archive. Undefined on a standby, whose state is that of another cluster.
   */
  readonly writer?: string | undefined;
}

/** Merges the settings of a starting node into the stored ones. Returns `stored` itself if nothing changes. */
export function settingsAfterStart(
  stored: StoredSettings,
  { own, owner, isInitialMember, writer }: StartingNode,
): StoredSettings {
  const isOurs = owner !== null && stored.owner === owner;
  const sourceOf = (name: SharedName): SharedValues => {
    if (own.changes.includes(name)) return own.values;
    if (isOurs)
      return isInitialMember && !stored.wasChanged && stored.values[name] === undefined ? own.values : stored.values;
    // Omitting a flag never turns off the login requirement, or the archive that this server has written.
    const isKept = name === "login" || (name === "archive" && writer !== undefined && stored.archivedBy === writer);
    const isInherited = isKept || (owner !== null && !notInherited.includes(name));
    return isInherited && own.values[name] === undefined ? stored.values : own.values;
  };
  const values = valuesFrom(sourceOf);
  const dropped = valuesFrom((name) => {
    if (!notInherited.includes(name) || values[name] !== undefined || own.changes.includes(name)) return {};
    return stored.values[name] === undefined ? stored.dropped : stored.values;
  });
  const archivedBy = owner === null && values.archive !== undefined ? writer : undefined;
  const hasSameOwner = stored.owner === owner && stored.archivedBy === archivedBy;
  const isSame = hasSameOwner && areEqual(values, stored.values) && areEqual(dropped, stored.dropped);
  const wasChanged = isOurs && (stored.wasChanged || own.changes.length > 0);
  return isSame ? stored : { version: stored.version + 1, owner, archivedBy, wasChanged, values, dropped };
}

/**
 * Applies the change of one node's file of admin tokens to the cluster: the tokens that the file has gained, and those
 * that it has lost. It ignores the change if the file had none of the cluster's tokens, because such a file is out of
 * date, or if no token would remain.
 */
export function settingsAfterNewTokens(
  stored: StoredSettings,
  before: readonly string[],
  after: readonly string[],
): StoredSettings {
  const { login: present } = stored.values;
  if (present === undefined || !before.some((hash) => present.includes(hash))) return stored;
  const kept = present.filter((hash) => after.includes(hash) || !before.includes(hash));
  const login = sorted([...kept, ...after.filter((hash) => !before.includes(hash))]);
  // A cluster without tokens would admit everyone.
  if (login.length === 0 || areEqual(login, present)) return stored;
  return { ...stored, version: stored.version + 1, values: { ...stored.values, login } };
}

function valuesFrom(sourceOf: (name: SharedName) => SharedValues): SharedValues {
  const entries = sharedNames.map((name) => [name, sourceOf(name)[name]] as const);
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

/** Compares two values as JSON. This works because the schema and the nodes write fields in the same order. */
export function areEqual(left: unknown, right: unknown): boolean {
  return JSON.stringify(left) === JSON.stringify(right);
}

const tlsFlags: Readonly<Record<TlsLevel, string>> = {
  optional: "--tls",
  required: "--tls, without --tls-optional",
  "client-certificates": "--tls and --require-client-certificates",
};

const rankOf = (level: TlsLevel | undefined): number => (level === undefined ? -1 : tlsLevels.indexOf(level));

/**
 * Describes the secret or TLS flag that the node lacks for one setting of its cluster. Returns undefined if it lacks
 * nothing.
 */
export function lackOf(values: SharedValues, own: OwnSettings, name: SharedName): string | undefined {
  const { login, tls, archive, webhook } = values;
  const lack = (wanted: readonly string[], held: readonly string[], what: string, flag: string): string | undefined => {
    if (held.some((hash) => wanted.includes(hash))) return undefined;
    return `${what}, and this node has ${held.length === 0 ? "no" : "a different"} ${flag}`;
  };
  if (name === "login" && login !== undefined) {
    return lack(login, own.values.login ?? [], "clients must log in", "--admin-secret-file (or QUIPU_ADMIN_SECRET)");
  }
  if (name === "archive" && archive?.key !== undefined) {
    const held = own.archiveKey === undefined ? [] : [own.archiveKey];
    return lack([archive.key], held, "the archive is encrypted", "--archive-key-file");
  }
  if (name === "webhook" && webhook !== undefined) {
    const flag = "--webhook-secret-file (or QUIPU_WEBHOOK_SECRET)";
    return lack(webhook.secrets, own.webhookSecrets, "webhook messages are signed", flag);
  }
  if (name === "tls" && tls !== undefined && rankOf(own.values.tls) < rankOf(tls)) {
    return `clients use TLS, and this node needs ${tlsFlags[tls]}`;
  }
  return undefined;
}

/** Returns the reason why the node may not start with these settings, or undefined if it may. */
export function refusalOf(values: SharedValues, own: OwnSettings): string | undefined {
  const lacking = sharedNames.filter((name) => lackOf(values, own, name) !== undefined);
  if (lacking.length === 0) return undefined;
  const lacks = lacking.map((name) => lackOf(values, own, name)).join("; ");
  const change = `To change the settings for the whole cluster instead, add --change-settings ${lacking.join(",")}`;
  return `this node's configuration does not match the cluster settings: ${lacks}. Correct it and start the node again. ${change}`;
}

export interface SettingWarning {
  readonly name: SharedName;
  /** A message for the operator that says what is wrong and what to do. */
  readonly text: string;
  /** The fingerprints of the tokens concerned, for the log. They are not in `text`, which every user may read. */
  readonly fingerprints?: string;
}

/** Returns a warning for each disagreement between a running node and its cluster's settings. */
export function warningsOf({ values, dropped }: StoredSettings, own: OwnSettings): readonly SettingWarning[] {
  return sharedNames.flatMap((name) => {
    const change = `--change-settings ${name}`;
    const lack = lackOf(values, own, name);
    if (lack !== undefined)
      return {
        name,
        text: `The setting ${name} has changed: ${lack}. Correct this node's configuration and restart it.`,
      };
    if (isContradicted(values, own, name)) {
      if (name === "login" && values.login !== undefined) return warningOfTokens(values.login, own.values.login ?? []);
      const present = textOfValue(values, name) ?? "not set";
      const what = `This node's flags differ from the cluster setting ${name} (${present})`;
      return { name, text: `${what}. Correct them, or restart the node with ${change}.` };
    }
    const before = textOfValue(dropped, name);
    if (before === undefined) return [];
    const todo = `restart with --${name} and ${change}, or with only ${change} to leave it off`;
    return { name, text: `The setting ${name} used to be ${before}, and is now off: ${todo}.` };
  });
}

function warningOfTokens(accepted: readonly string[], own: readonly string[]): SettingWarning {
  const restart = "restart this node with --change-settings login";
  const extra = accepted.filter((hash) => !own.includes(hash));
  if (extra.length === 0) {
    const what = "This node's --admin-secret-file contains a token that the cluster rejects";
    return { name: "login", text: `${what}. Delete that line or, to accept the token, ${restart}.` };
  }
  const what = "The cluster accepts an admin token that is not in this node's --admin-secret-file";
  const where = "quipu status shows its fingerprint to admins";
  const text = `${what} (${where}). If it is new, add it to the file. To revoke it, ${restart}.`;
  return { name: "login", text, fingerprints: textOfHashes(extra) };
}

/** True if the node was started with a different value from the cluster's. */
function isContradicted(values: SharedValues, own: OwnSettings, name: SharedName): boolean {
  if (own.values[name] !== undefined) return !areEqual(own.values[name], values[name]);
  if (name === "archive") return own.archiveKey !== undefined && own.archiveKey !== values.archive?.key;
  return name === "webhook" && own.webhookSecrets.length > 0 && !areEqual(own.webhookSecrets, values.webhook?.secrets);
}
