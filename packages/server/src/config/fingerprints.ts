/** Describes the secrets and certificates that a node uses, so that an operator can compare the nodes. */
import { fingerprintDigits } from "@quipu/platform/secrets/secret-watch";
import { TrustedAuthorities } from "@quipu/platform/tls/trusted-authorities";
import type { Configuration } from "./settings.ts";

/** Returns the fingerprints by name. `adminHashes` are the SHA-256 of the admin's tokens, in hexadecimal. */
export function fingerprintsOf(
  { cluster, service, tls }: Configuration,
  adminHashes: readonly string[] | undefined,
): Readonly<Record<string, string>> {
  const lists: Record<string, readonly string[] | undefined> = {
    "cluster-secret": cluster?.secrets?.fingerprints,
    "admin-secret": adminHashes?.map((hash) => hash.slice(0, fingerprintDigits)),
    "datastore-password": service?.login?.passwords.fingerprints,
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
