/** Reads PEM files, and tells whether an authority has signed a certificate. */
import { X509Certificate } from "node:crypto";
import { fingerprintOf } from "../secrets/secret-watch.ts";

/** A block of a PEM file (RFC 7468 §2), and its label. */
const pemBlock = /-----BEGIN ([A-Z0-9 ]+)-----(?:(?!-----).)*-----END \1-----/gs;

/** Returns the certificates in a text. Throws if one is broken. */
export function certificatesIn(text: string | undefined): readonly X509Certificate[] {
  const blocks = [...(text ?? "").matchAll(pemBlock)].filter(([, label]) => label === "CERTIFICATE");
  return blocks.map(([block]) => new X509Certificate(block));
}

/** A bundle may have hundreds of authorities, and the fingerprints are in each report of a node. */
const fingerprintsMax = 4;

/** Returns the start of each certificate's SHA-256 fingerprint, as one text. Many certificates get one together. */
export function fingerprintsOf(certificates: readonly X509Certificate[]): string {
  const text = certificates.map(({ raw }) => fingerprintOf(raw)).join(" ");
  return certificates.length <= fingerprintsMax ? text : `${fingerprintOf(text)} (${certificates.length} in total)`;
}

/**
 * True if the text has a block whose label ends with `wanted`, and no broken one. Node.js does not check this: it takes
 * an empty file for none, and ignores everything in `ca.crt` from the first broken certificate on.
 */
export function isComplete(text: string, wanted: "CERTIFICATE" | "PRIVATE KEY"): boolean {
  const hasWanted = [...text.matchAll(pemBlock)].some(([, label = ""]) => label.endsWith(wanted));
  if (!hasWanted || /^-/m.test(text.replace(pemBlock, ""))) return false;
  try {
    certificatesIn(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Returns the one of `authorities` to which the signatures of `chain` lead, or undefined. The chain begins with the
 * holder's own certificate. Dates and purposes are left to the handshake.
 */
export function authorityOf(
  [own, ...rest]: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
): X509Certificate | undefined {
  if (own === undefined) return undefined;
  const hasSigned = (issuer: X509Certificate): boolean => own.checkIssued(issuer) && own.verify(issuer.publicKey);
  const [next] = rest;
  return authorities.find(hasSigned) ?? (next?.ca && hasSigned(next) ? authorityOf(rest, authorities) : undefined);
}
