/**
 * The certificates of one purpose: usually files in one directory, under the names that Kubernetes and cert-manager give
 * them. They are read again while the server runs, so that a renewed certificate needs no restart.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import path from "node:path";
import { createSecureContext } from "node:tls";
import { invalidConfiguration, type QuipuError } from "@quipu/core";
import { fileProblem } from "../process/file-problem.ts";
import { type FileChange, SecretFiles } from "../secrets/secret-watch.ts";
import { authorityOf, certificatesIn, fingerprintsOf, isComplete } from "./pem.ts";

export const certificateName = "tls.crt";
export const keyName = "tls.key";
export const authorityName = "ca.crt";

/** PEM texts. */
interface Pems {
  readonly certificate: string | undefined;
  readonly key: string | undefined;
  readonly ca: string | undefined;
}

/** The paths of the files. Those that are left out are not used. */
export type CertificatePaths = { readonly [Part in keyof Pems]?: string };

/** Returns the paths of the files in a directory of certificates. */
export function certificatesInDirectory(directory: string): CertificatePaths {
  const [certificate, key, ca] = [certificateName, keyName, authorityName].map((name) => path.join(directory, name));
  return { certificate, key, ca } as CertificatePaths;
}

/** What the status and the metrics show. */
interface Facts {
  readonly expiresAtMs: number | undefined;
  readonly fingerprints: Readonly<Record<string, string>>;
}

/** The files that must exist. The others are used if they exist. */
export interface Required {
  /** `tls.crt` and `tls.key`. */
  readonly certificate: boolean;
  /** `ca.crt`. */
  readonly ca: boolean;
}

/**
 * The contents of the certificate files. The getters return the newest contents, so read them for each new connection.
 */
export class CertificateFiles extends SecretFiles {
  readonly paths: CertificatePaths;
  readonly setting: string;
  /** True if the other side may also connect without TLS. */
  readonly isOptional: boolean;
  /** True if other nodes have the same `ca.crt`, and check this certificate with it. */
  isForNodes: boolean = false;
  #pems: Pems;
  #facts: Facts;

  /**
   * `files` is a directory, or the path of each file. `setting` names them in messages, as in `--tls`.
   * @throws QuipuError INVALID_CONFIGURATION
   */
  constructor(files: string | CertificatePaths, setting: string, required: Required, isOptional = false) {
    super();
    this.paths = typeof files === "string" ? certificatesInDirectory(files) : files;
    this.isOptional = isOptional;
    this.setting = setting;
    this.#pems = this.#read(required);
    this.#check(this.#pems);
    this.#facts = factsOf(this.#pems);
  }

  get certificate(): string | undefined {
    return this.#pems.certificate;
  }

  get key(): string | undefined {
    return this.#pems.key;
  }

  /** Certificates of the authorities that the other side's certificate may come from. */
  get ca(): string | undefined {
    return this.#pems.ca;
  }

  override get expiresAtMs(): number | undefined {
    return this.#facts.expiresAtMs;
  }

  /** The fingerprints of the `certificate`, of its `issuer` among the authorities, and of all `authorities`. */
  get fingerprints(): Readonly<Record<string, string>> {
    return this.#facts.fingerprints;
  }

  findChange(nowMs: number): FileChange | undefined {
    const { certificate, key, ca } = this.#pems;
    // Require the files that are in use: if one is missing, it is being replaced.
    const pems = this.#read({ certificate: certificate !== undefined, ca: ca !== undefined });
    if (pems.certificate === certificate && pems.key === key && pems.ca === ca) return undefined;
    return { content: JSON.stringify(pems), accept: () => this.#renew(pems, nowMs) };
  }

  #renew(pems: Pems, nowMs: number): void {
    const { certificate, ca } = this.#pems;
    this.#check(pems);
    if (isValidAt(certificate, nowMs) && !isValidAt(pems.certificate, nowMs)) {
      throw this.#refuse(`${this.paths.certificate} has expired or is not valid yet`, undefined);
    }
    // Other nodes may still have a certificate like the old one, and this node would lose its links to them.
    const isKept = isSigned(certificate, pems.ca) && isSigned(pems.certificate, pems.ca);
    if (this.isForNodes && !isKept && isSigned(certificate, ca)) {
      const todo = "keep both CAs in it until all nodes use certificates from the new one";
      throw this.#refuse(`${this.paths.ca} lacks the CA of the old or the new certificate: ${todo}`, undefined);
    }
    this.#pems = pems;
    this.#facts = factsOf(pems);
    this.renewed();
  }

  #read({ certificate: needsCertificate, ca: needsCa }: Required): Pems {
    const certificate = this.#readFile("certificate", needsCertificate);
    const key = this.#readFile("key", needsCertificate || certificate !== undefined);
    return { certificate, key, ca: this.#readFile("ca", needsCa) };
  }

  #check(pems: Pems): void {
    const { certificate, key, ca } = pems;
    for (const part of ["certificate", "key", "ca"] as const) {
      const text = pems[part];
      if (text === undefined || isComplete(text, part === "key" ? "PRIVATE KEY" : "CERTIFICATE")) continue;
      throw this.#refuse(`${this.paths[part]} is empty, truncated, or not in PEM format: write it again`, undefined);
    }
    try {
      createSecureContext({ cert: certificate, key, ca });
      // OpenSSL compares certificate and key only if they are of the same type. After a change from RSA to ECDSA, every
      // handshake would fail.
      if (
        certificate !== undefined &&
        key !== undefined &&
        !new X509Certificate(certificate).checkPrivateKey(createPrivateKey(key))
      )
        throw new Error(`${this.paths.key} is not the key for ${this.paths.certificate}`);
    } catch (error) {
      const files = (["certificate", "key", "ca"] as const).flatMap((part) => (pems[part] && this.paths[part]) ?? []);
      throw this.#refuse(`the files ${files.join(", ")} are not usable: ${(error as Error).message}`, error);
    }
  }

  #readFile(part: keyof Pems, isRequired: boolean): string | undefined {
    const file = this.paths[part];
    if (file === undefined) return undefined;
    try {
      return readFileSync(file, "utf8");
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "ENOENT" && !isRequired) return undefined;
      throw this.#refuse(`cannot read ${file}: ${fileProblem(error)}`, error);
    }
  }

  #refuse(text: string, cause: unknown): QuipuError {
    return invalidConfiguration(`${this.setting}: ${text}`, cause);
  }
}

function factsOf({ certificate, ca }: Pems): Facts {
  const [chain, authorities] = [certificatesIn(certificate), certificatesIn(ca)];
  const [own, issuer] = [chain[0], authorityOf(chain, authorities)];
  return {
    expiresAtMs: own && Date.parse(own.validTo),
    fingerprints: {
      ...(own && { certificate: fingerprintsOf([own]) }),
      ...(issuer && { issuer: fingerprintsOf([issuer]) }),
      ...(ca !== undefined && { authorities: fingerprintsOf(authorities) }),
    },
  };
}

function isSigned(certificate: string | undefined, ca: string | undefined): boolean {
  return authorityOf(certificatesIn(certificate), certificatesIn(ca)) !== undefined;
}

function isValidAt(certificate: string | undefined, nowMs: number): boolean {
  if (certificate === undefined) return false;
  const { validFrom, validTo } = new X509Certificate(certificate);
  return Date.parse(validFrom) <= nowMs && nowMs <= Date.parse(validTo);
}
