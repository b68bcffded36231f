/**
 * Creates a private certificate authority and certificates signed by it, in the layout that `--tls` reads. For clusters
 * that have no other authority.
 */
import "reflect-metadata"; // The next import needs it.
import { isIP } from "node:net";
import { chmodSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { webcrypto } from "node:crypto";
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  cryptoProvider,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type JsonGeneralName,
  KeyUsageFlags,
  KeyUsagesExtension,
  PemConverter,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  X509Certificate,
  X509CertificateGenerator,
} from "@peculiar/x509";
import { invalidConfiguration } from "@quipu/core";
import { authorityName, certificateName, keyName } from "./certificate-files.ts";

/** The file with the authority's private key. Anyone who has it can create certificates that the cluster accepts. */
export const authorityKeyName = "ca.key";

const algorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
const dayMs = 86_400_000;
/** Certificates are backdated by this much, because the clocks of other machines may be behind. */
const earlierMs = 3_600_000;
const authorityDays = 3_650;

export interface Holder {
  /** The name of the holder's directory, and the subject of its certificate. */
  readonly name: string;
  /** The host names and IP addresses of the holder. `localhost` and the loopback addresses are always added. */
  readonly hosts: readonly string[];
}

interface Authority {
  readonly certificate: X509Certificate;
  readonly key: webcrypto.CryptoKey;
}

/**
 * Writes `ca.crt` and `ca.key` to `directory`, unless they exist, and for each holder a directory with `tls.crt`,
 * `tls.key` and `ca.crt`. Replaces certificates that exist: this renews them. Returns the directories.
 * @throws QuipuError INVALID_CONFIGURATION: the files cannot be read or written
 */
export async function createCertificates(
  directory: string,
  holders: readonly Holder[],
  days: number,
): Promise<readonly string[]> {
  cryptoProvider.set(webcrypto);
  try {
    mkdirSync(directory, { recursive: true });
    const authority = existsSync(path.join(directory, authorityKeyName))
      ? await readAuthority(directory)
      : await makeAuthority(directory);
    const directories: string[] = [];
    for (const holder of holders) directories.push(await makeCertificate(directory, authority, holder, days));
    return directories;
  } catch (error) {
    throw invalidConfiguration(`cannot create certificates in ${directory}: ${(error as Error).message}`, error);
  }
}

async function makeAuthority(directory: string): Promise<Authority> {
  const keys = await webcrypto.subtle.generateKey(algorithm, true, ["sign", "verify"]);
  const certificate = await X509CertificateGenerator.createSelfSigned({
    serialNumber: serialNumber(),
    name: "CN=Quipu certificate authority",
    ...validFor(authorityDays),
    signingAlgorithm: algorithm,
    keys,
    extensions: [
      new BasicConstraintsExtension(true, 0, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  // Write the key first. If the process stops in between, the next run refuses a directory with only a key, but would
  // create a second authority in one with only a certificate.
  writePrivate(path.join(directory, authorityKeyName), await pemOfKey(keys.privateKey));
  writeFileSync(path.join(directory, authorityName), `${certificate.toString("pem")}\n`);
  return { certificate, key: keys.privateKey };
}

async function readAuthority(directory: string): Promise<Authority> {
  const pem = readFileSync(path.join(directory, authorityKeyName), "utf8");
  const bytes = PemConverter.decodeFirst(pem);
  const key = await webcrypto.subtle.importKey("pkcs8", bytes, algorithm, false, ["sign"]);
  return { certificate: new X509Certificate(readFileSync(path.join(directory, authorityName), "utf8")), key };
}

async function makeCertificate(
  directory: string,
  { certificate: authority, key }: Authority,
  { name, hosts }: Holder,
  days: number,
): Promise<string> {
  const keys = await webcrypto.subtle.generateKey(algorithm, true, ["sign", "verify"]);
  const certificate = await X509CertificateGenerator.create({
    serialNumber: serialNumber(),
    subject: [{ CN: [name] }],
    issuer: authority.subjectName,
    ...validFor(days),
    signingAlgorithm: algorithm,
    publicKey: keys.publicKey,
    signingKey: key,
    extensions: [
      new BasicConstraintsExtension(false, undefined, true),
      new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
      // A node is both a server and a client of the other nodes.
      new ExtendedKeyUsageExtension([ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth]),
      new SubjectAlternativeNameExtension(alternativeNames(hosts)),
      await AuthorityKeyIdentifierExtension.create(authority),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  const own = path.join(directory, name);
  mkdirSync(own, { recursive: true });
  writePrivate(path.join(own, keyName), await pemOfKey(keys.privateKey));
  writeFileSync(path.join(own, certificateName), `${certificate.toString("pem")}\n`);
  writeFileSync(path.join(own, authorityName), `${authority.toString("pem")}\n`);
  return own;
}

function alternativeNames(hosts: readonly string[]): JsonGeneralName[] {
  const all = new Set([...hosts, "localhost", "127.0.0.1", "::1"]);
  return [...all].map((host) => ({ type: isIP(host) === 0 ? "dns" : "ip", value: host }));
}

function validFor(days: number): { readonly notBefore: Date; readonly notAfter: Date } {
  const nowMs = Date.now();
  return { notBefore: new Date(nowMs - earlierMs), notAfter: new Date(nowMs + days * dayMs) };
}

/** At least 64 random bits, and positive (RFC 5280 §4.1.2.2). */
function serialNumber(): string {
  const bytes = webcrypto.getRandomValues(new Uint8Array(16));
  bytes[0] = (bytes[0] as number) & 0x7f;
  return Buffer.from(bytes).toString("hex");
}

async function pemOfKey(key: webcrypto.CryptoKey): Promise<string> {
  return `${PemConverter.encode(await webcrypto.subtle.exportKey("pkcs8", key), "PRIVATE KEY")}\n`;
}

function writePrivate(file: string, text: string): void {
  writeFileSync(file, text, { mode: 0o600 });
  // The mode above is only for new files.
  chmodSync(file, 0o600);
}
