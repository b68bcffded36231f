/** Describes the secrets and certificates that a node uses, so that an operator can compare the nodes. */
import { scryptSync } from "node:crypto";
import { fingerprintDigits } from "@quipu/platform/secrets/secret-watch";
import { TrustedAuthorities } from "@quipu/platform/tls/trusted-authorities";
import type { Configuration } from "./settings.ts";

/** The SHA-256 of the admin's tokens, in hexadecimal. */
export interface AdminHashes {
  /** The tokens with which a login at this node succeeds. */
  readonly accepted: readonly string[];
  /** The tokens in this node's file. */
  readonly own: readonly string[];
  /** False while the cluster has not stored a change of that file. */
  readonly isStored: boolean;
}

/** Returns the fingerprints by name. `clusterId` is the salt for passwords. */
export function fingerprintsOf(
  { cluster, service, tls }: Configuration,
  admin: AdminHashes,
  clusterId: string,
): Readonly<Record<string, string>> {
  const lists: Record<string, readonly string[] | undefined> = {
    "cluster-secret": cluster?.secrets?.fingerprints,
    "admin-secret": admin.accepted.length === 0 ? undefined : [textOfAdmin(admin)],
    "datastore-password": service?.login && fingerprintsOfPasswords(service.login.passwords.values, clusterId),
  };
  const peerTls = cluster?.tls === tls?.files ? undefined : cluster?.tls;
  const directories = { tls: tls?.files, "peer-tls": peerTls, "datastore-tls": service?.tls };
  const all: Record<string, string> = {};
  for (const [name, list] of Object.entries(lists)) if (list !== undefined) all[name] = list.toSorted().join(" ");
  for (const [name, files] of Object.entries(directories))
    for (const [part, text] of Object.entries(files?.fingerprints ?? {})) all[`${name} ${part}`] = text;
  const trusted = TrustedAuthorities.ofProcess();
  if (trusted?.fingerprints) all[trusted.setting] = trusted.fingerprints;
  return all;
}

/** Every report of a node has the fingerprints, and scrypt takes tens of milliseconds. */
const hashed = new WeakMap<readonly string[], { readonly salt: string; readonly fingerprints: readonly string[] }>();

/** A person may have chosen a password, so each guess must be expensive, and good for only one cluster. */
function fingerprintsOfPasswords(passwords: readonly string[], clusterId: string): readonly string[] {
  const [salt, known] = [`quipu password ${clusterId}`, hashed.get(passwords)];
  if (known?.salt === salt) return known.fingerprints;
  const fingerprints = passwords.map((password) => scryptSync(password, salt, fingerprintDigits / 2).toString("hex"));
  hashed.set(passwords, { salt, fingerprints });
  return fingerprints;
}

export function textOfHashes(hashes: readonly string[]): string {
  return hashes.map((hash) => hash.slice(0, fingerprintDigits)).join(" ");
}

function textOfAdmin({ accepted, own, isStored }: AdminHashes): string {
  const extra = accepted.filter((hash) => !own.includes(hash));
  const rejected = own.filter((hash) => !accepted.includes(hash));
  const notes = [
    ...(extra.length === 0 ? [] : [`accepted but not in the file: ${textOfHashes(extra)}`]),
    ...(rejected.length === 0 ? [] : [`in the file but rejected: ${textOfHashes(rejected)}`]),
    ...(isStored ? [] : ["not stored yet"]),
  ];
  return textOfHashes(accepted) + (notes.length === 0 ? "" : ` (${notes.join(", ")})`);
}
