/** Decides which settings a cluster has after the start of a node, and whether the node can follow them (decision 0076). */
import { z } from "zod";
import { type SharedName, sharedNames } from "../config/shared-names.ts";
import {
  type OwnSettings,
  type SharedValues,
  sharedValuesSchema,
  textOfValue,
  type TlsLevel,
  tlsLevels,
} from "./shared-values.ts";

export interface StoredSettings {
  /** Grows with each change. */
  readonly version: number;
  /** Whose they are: the id of a cluster, or `service`. Null: of a server to which no other node can come. */
  readonly owner: string | null;
  /** An operator has changed them, so the cluster is not being created any more. */
  readonly wasChanged: boolean;
  readonly values: SharedValues;
  /** What was on before a restore, or before a single server was started without it. No operator has said yet that it is to be off. */
  readonly dropped: SharedValues;
}

export const storedSettingsSchema: z.ZodType<StoredSettings> = z.object({
  version: z.number().int(),
  owner: z.string().nullable(),
  wasChanged: z.boolean(),
  values: sharedValuesSchema,
  dropped: sharedValuesSchema,
});

export const noSettings: StoredSettings = { version: 0, owner: null, wasChanged: false, values: {}, dropped: {} };

/** A new cluster does not inherit these. It may be a copy for a trial, which must not write to the archive or the webhook of the original. */
const notInherited: readonly SharedName[] = ["tls", "archive", "webhook"];

export interface StartingNode {
  readonly own: OwnSettings;
  /** As in {@link StoredSettings}. */
  readonly owner: string | null;
  /** It is at its first start, as one of several that create the cluster. Which of them comes first must not matter. */
  readonly isInitialMember: boolean;
}

/** Returns `stored` itself if nothing changes. */
export function settingsAfterStart(
  stored: StoredSettings,
  { own, owner, isInitialMember }: StartingNode,
): StoredSettings {
  const isOurs = owner !== null && stored.owner === owner;
  const sourceOf = (name: SharedName): SharedValues => {
    if (own.changes.includes(name)) return own.values;
    if (isOurs)
      return isInitialMember && !stored.wasChanged && stored.values[name] === undefined ? own.values : stored.values;
    // To leave out a flag never ends the need to log in.
    const isInherited = name === "login" || (owner !== null && !notInherited.includes(name));
    return isInherited && own.values[name] === undefined ? stored.values : own.values;
  };
  const values = valuesFrom(sourceOf);
  const dropped = valuesFrom((name) => {
    if (!notInherited.includes(name) || values[name] !== undefined || own.changes.includes(name)) return {};
    return stored.values[name] === undefined ? stored.dropped : stored.values;
  });
  const isSame = stored.owner === owner && areEqual(values, stored.values) && areEqual(dropped, stored.dropped);
  const wasChanged = isOurs && (stored.wasChanged || own.changes.length > 0);
  return isSame ? stored : { version: stored.version + 1, owner, wasChanged, values, dropped };
}

function valuesFrom(sourceOf: (name: SharedName) => SharedValues): SharedValues {
  const entries = sharedNames.map((name) => [name, sourceOf(name)[name]] as const);
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

/** Schema and nodes write the fields in the same order. */
export function areEqual(left: unknown, right: unknown): boolean {
  return JSON.stringify(left) === JSON.stringify(right);
}

const tlsFlags: Readonly<Record<TlsLevel, string>> = {
  optional: "--tls",
  required: "--tls, without --tls-optional",
  "client-certificates": "--tls and --require-client-certificates",
};

const rankOf = (level: TlsLevel | undefined): number => (level === undefined ? -1 : tlsLevels.indexOf(level));

/** Says which secret the node lacks for this setting of its cluster. Undefined: none. */
export function lackOf(values: SharedValues, own: OwnSettings, name: SharedName): string | undefined {
  const { login, tls, archive, webhook } = values;
  const lack = (wanted: readonly string[], held: readonly string[], what: string, flag: string): string | undefined => {
    if (held.some((hash) => wanted.includes(hash))) return undefined;
    return `${what}, and this node has ${held.length === 0 ? "no" : "another"} ${flag}`;
  };
  if (name === "login" && login !== undefined) {
    return lack(login, own.values.login ?? [], "clients have to log in", "--admin-secret-file (or QUIPU_ADMIN_SECRET)");
  }
  if (name === "archive" && archive?.key !== undefined) {
    const held = own.archiveKey === undefined ? [] : [own.archiveKey];
    return lack([archive.key], held, "the archive is encrypted", "--archive-key-file");
  }
  if (name === "webhook" && webhook !== undefined) {
    const flag = "--webhook-secret-file (or QUIPU_WEBHOOK_SECRET)";
    return lack(webhook.secrets, own.webhookSecrets, "the messages of the webhook are signed", flag);
  }
  if (name === "tls" && tls !== undefined && rankOf(own.values.tls) < rankOf(tls)) {
    return `clients use TLS, and this node needs ${tlsFlags[tls]}`;
  }
  return undefined;
}

/** Why the node may not start with these settings. Undefined: it may. */
export function refusalOf(values: SharedValues, own: OwnSettings): string | undefined {
  const lacking = sharedNames.filter((name) => lackOf(values, own, name) !== undefined);
  if (lacking.length === 0) return undefined;
  const lacks = lacking.map((name) => lackOf(values, own, name)).join("; ");
  const change = `To change the settings of the whole cluster instead, add --change-settings ${lacking.join(",")}`;
  return `this node lacks what the settings of its cluster need: ${lacks}. Start it with that. ${change}`;
}

export interface SettingWarning {
  readonly name: SharedName;
  /** For people: what is wrong, and what to do. */
  readonly text: string;
}

/** Where a running node and the settings of its cluster disagree. */
export function warningsOf({ values, dropped }: StoredSettings, own: OwnSettings): readonly SettingWarning[] {
  return sharedNames.flatMap((name) => {
    const change = `--change-settings ${name}`;
    const lack = lackOf(values, own, name);
    if (lack !== undefined) return { name, text: `The setting ${name} has changed: ${lack}. Restart it with that.` };
    if (isContradicted(values, own, name)) {
      const present = textOfValue(values, name) ?? "not set";
      const what = `The flags of this node differ from the cluster's setting ${name} (${present})`;
      return { name, text: `${what}: correct them, or restart it with ${change}.` };
    }
    const before = textOfValue(dropped, name);
    if (before === undefined) return [];
    const todo = `restart with --${name} and ${change}, or only with ${change} if it is to stay off`;
    return { name, text: `The setting ${name} was ${before}, and this start has not taken it over: ${todo}.` };
  });
}

/** The node was given something else than the cluster has. */
function isContradicted(values: SharedValues, own: OwnSettings, name: SharedName): boolean {
  if (own.values[name] !== undefined) return !areEqual(own.values[name], values[name]);
  if (name === "archive") return own.archiveKey !== undefined && own.archiveKey !== values.archive?.key;
  return name === "webhook" && own.webhookSecrets.length > 0 && !areEqual(own.webhookSecrets, values.webhook?.secrets);
}
