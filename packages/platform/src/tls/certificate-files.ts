/**
 * The certificates of one purpose: files in one directory, under the names that Kubernetes and cert-manager give them.
 * They are read again while the server runs, so that a renewed certificate needs no restart.
 */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import path from "node:path";
import { createSecureContext } from "node:tls";
import { type Clock, QuipuError } from "@quipu/core";
import type { ControllerMonitor } from "@quipu/shard";
import { fileProblem } from "../process/file-problem.ts";
import type { Log } from "../process/log.ts";

export const certificateName = "tls.crt";
export const keyName = "tls.key";
export const authorityName = "ca.crt";

/** The interval at which the files are read again. */
export const renewalCheckMs = 10_000;
const dayMs = 86_400_000;
/** A warning is logged if the certificate expires within this many days. */
const expiryWarningDays = 14;

/** PEM texts. */
interface Pems {
  readonly certificate?: string;
  readonly key?: string;
  readonly ca?: string;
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
export class CertificateFiles {
  readonly directory: string;
  /** True if the other side may also connect without TLS. */
  readonly isOptional: boolean;
  readonly #setting: string;
  readonly #listeners = new Set<() => void>();
  #pems: Pems;

  /**
   * `setting` names the directory in messages, as in `--tls`.
   * @throws QuipuError INVALID_CONFIGURATION
   */
  constructor(directory: string, setting: string, required: Required, isOptional = false) {
    this.directory = directory;
    this.isOptional = isOptional;
    this.#setting = setting;
    this.#pems = this.#read(required);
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

  /** The time at which the certificate expires, in milliseconds since 1970. Undefined if there is no certificate. */
  get expiresAtMs(): number | undefined {
    const { certificate } = this.#pems;
    return certificate === undefined ? undefined : Date.parse(new X509Certificate(certificate).validTo);
  }

  /**
   * Calls `listener` after each renewal. Servers need this; outgoing connections use the getters each time they
   * connect.
   */
  onRenewal(listener: () => void): void {
    this.#listeners.add(listener);
  }

  /** Starts checking for renewed files periodically. Returns a function that stops the checks. */
  watch(clock: Clock, log: Log, monitor?: ControllerMonitor): () => void {
    const health = monitor?.healthOf("certificates");
    let lastProblem: string | undefined;
    let warnedAtMs = -Infinity;
    const check = (): void => {
      cancel = clock.setTimer(renewalCheckMs, check);
      try {
        if (this.#renew(clock.wallMs())) log.info({ directory: this.directory }, "the renewed certificate is in use");
        lastProblem = undefined;
      } catch (error) {
        // Files are renewed one after the other, so certificate and key may not match for a moment. Log only a problem
        // that repeats.
        const problem = (error as Error).message;
        health?.failed(problem, renewalCheckMs);
        if (problem === lastProblem) log.error({ error: problem }, "the old certificate stays in use");
        lastProblem = problem === lastProblem ? undefined : problem;
      }
      const leftMs = (this.expiresAtMs ?? Infinity) - clock.wallMs();
      if (leftMs > expiryWarningDays * dayMs || clock.monotonicMs() - warnedAtMs < dayMs) return;
      warnedAtMs = clock.monotonicMs();
      const days = Math.floor(leftMs / dayMs);
      log.warn(
        { directory: this.directory, days },
        days < 0 ? "the certificate has expired" : "the certificate expires soon",
      );
    };
    let cancel = clock.setTimer(0, check);
    return () => cancel();
  }

  #renew(nowMs: number): boolean {
    const { certificate, key, ca } = this.#pems;
    // Require the files that are in use: if one is missing, it is being replaced.
    const pems = this.#read({ certificate: certificate !== undefined, ca: ca !== undefined });
    if (pems.certificate === certificate && pems.key === key && pems.ca === ca) return false;
    if (isValidAt(certificate, nowMs) && !isValidAt(pems.certificate, nowMs)) {
      throw this.#refuse(`${path.join(this.directory, certificateName)} has expired, or is not valid yet`, undefined);
    }
    this.#pems = pems;
    for (const listener of this.#listeners) listener();
    return true;
  }

  #read({ certificate: needsCertificate, ca: needsCa }: Required): Pems {
    const certificate = this.#readFile(certificateName, needsCertificate);
    const key = this.#readFile(keyName, needsCertificate || certificate !== undefined);
    const ca = this.#readFile(authorityName, needsCa);
    try {
      createSecureContext({ cert: certificate, key, ca });
      // OpenSSL compares certificate and key only if they are of the same type. After a change from RSA to ECDSA, every
      // handshake would fail.
      if (
        certificate !== undefined &&
        key !== undefined &&
        !new X509Certificate(certificate).checkPrivateKey(createPrivateKey(key))
      )
        throw new Error(`${keyName} is not the key of ${certificateName}`);
    } catch (error) {
      throw this.#refuse(`the files in ${this.directory} do not work: ${(error as Error).message}`, error);
    }
    return {
      ...(certificate === undefined ? {} : { certificate }),
      ...(key === undefined ? {} : { key }),
      ...(ca === undefined ? {} : { ca }),
    };
  }

  #readFile(name: string, isRequired: boolean): string | undefined {
    const file = path.join(this.directory, name);
    let text: string;
    try {
      text = readFileSync(file, "utf8");
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "ENOENT" && !isRequired) return undefined;
      throw this.#refuse(`cannot read ${file}: ${fileProblem(error)}`, error);
    }
    if (isComplete(text, name === keyName ? "PRIVATE KEY" : "CERTIFICATE")) return text;
    throw this.#refuse(`${file} is empty, cut off, or not in PEM format: write it again`, undefined);
  }

  #refuse(text: string, cause: unknown): QuipuError {
    return new QuipuError("INVALID_CONFIGURATION", `${this.#setting}: ${text}`, { cause });
  }
}

/** A block of a PEM file (RFC 7468 §2), and its label. */
const pemBlock = /-----BEGIN ([A-Z0-9 ]+)-----(?:(?!-----).)*-----END \1-----/gs;

/**
 * True if the text has a block whose label ends with `wanted`, and no broken one. Node.js does not check this: it takes
 * an empty file for none, and ignores everything in `ca.crt` from the first broken certificate on.
 */
function isComplete(text: string, wanted: string): boolean {
  const blocks = [...text.matchAll(pemBlock)].filter(([, label = ""]) => label.endsWith(wanted));
  if (blocks.length === 0 || /^-/m.test(text.replace(pemBlock, ""))) return false;
  try {
    for (const [block, label] of blocks) if (label === "CERTIFICATE") void new X509Certificate(block);
    return true;
  } catch {
    return false;
  }
}

function isValidAt(certificate: string | undefined, nowMs: number): boolean {
  if (certificate === undefined) return false;
  const { validFrom, validTo } = new X509Certificate(certificate);
  return Date.parse(validFrom) <= nowMs && nowMs <= Date.parse(validTo);
}
