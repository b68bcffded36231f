/**
 * The authorities that a process trusts when it connects: those in `QUIPU_CA_FILE`, and in its own `--tls` directory.
 * `bin/quipu` passes that file to Node.js, which reads it only once. A server runs for longer than an authority lasts.
 */
import { existsSync, readFileSync } from "node:fs";
import tls from "node:tls";
import { invalidConfiguration, type QuipuError } from "@quipu/core";
import { fileProblem } from "../process/file-problem.ts";
import { type FileChange, SecretFiles } from "../secrets/secret-watch.ts";
import type { CertificateFiles } from "./certificate-files.ts";
import { certificatesIn, fingerprintsOf, isComplete } from "./pem.ts";

export class TrustedAuthorities extends SecretFiles {
  static #own: TrustedAuthorities | undefined;
  readonly setting: string = "QUIPU_CA_FILE";
  readonly #file: string;
  /** Undefined if the file was unfit at the start. */
  #text: string | undefined;
  #fingerprints = "";

  /** Returns undefined if the variable is not set. */
  static ofProcess(): TrustedAuthorities | undefined {
    const file = process.env["QUIPU_CA_FILE"];
    return file ? (TrustedAuthorities.#own ??= new TrustedAuthorities(file)) : undefined;
  }

  private constructor(file: string) {
    super();
    this.#file = file;
    try {
      this.#take(this.#read());
    } catch {
      // Node.js starts all the same, and the watch reports the problem.
    }
  }

  get text(): string | undefined {
    return this.#text;
  }

  get fingerprints(): string {
    return this.#fingerprints;
  }

  findChange(): FileChange | undefined {
    const content = this.#read();
    if (content === this.#text) return undefined;
    const accept = (): void => {
      this.#take(content);
      applyTrust();
    };
    return { content, accept };
  }

  #take(text: string): void {
    if (!isComplete(text, "CERTIFICATE"))
      throw this.#refuse(`${this.#file} is empty, truncated, or not in PEM format: write it again`);
    this.#text = text;
    this.#fingerprints = fingerprintsOf(certificatesIn(text));
  }

  #read(): string {
    try {
      return readFileSync(this.#file, "utf8");
    } catch (error) {
      throw this.#refuse(`cannot read ${this.#file}: ${fileProblem(error)}`);
    }
  }

  #refuse(text: string): QuipuError {
    return invalidConfiguration(`${this.setting}: ${text}`);
  }
}

/** The certificates of the servers in this process. */
const ownFiles = new Set<CertificateFiles>();

/** Trusts the authorities in `ca.crt`, also after they are replaced. Returns a function that ends the trust. */
export function trustAuthoritiesOf(files: CertificateFiles | undefined): () => void {
  if (files === undefined) return () => undefined;
  ownFiles.add(files);
  applyTrust();
  const stopRenewals = files.onRenewal(applyTrust);
  return () => {
    stopRenewals();
    ownFiles.delete(files);
    applyTrust();
  };
}

/** The functions that Node.js has only since 22.19. */
interface DefaultAuthorities {
  readonly getCACertificates?: () => readonly string[];
  readonly setDefaultCACertificates?: (all: readonly string[]) => void;
}

const { createSecureContext, getCACertificates, setDefaultCACertificates } = tls as typeof tls & DefaultAuthorities;
/** The authorities that the process has started with. */
let initial: readonly string[] | undefined;

/**
 * Replaces the authorities that all new connections trust besides the well-known ones. It has to be the default of the
 * process, because `fetch` takes no authorities.
 */
function applyTrust(): void {
  const ofVariable = TrustedAuthorities.ofProcess();
  const pems = [ofVariable?.text, ...[...ownFiles].map(({ ca }) => ca)].filter((pem) => pem !== undefined);
  if (getCACertificates !== undefined && setDefaultCACertificates !== undefined) {
    // The first content of QUIPU_CA_FILE is among the initial authorities, but must not stay trusted.
    initial ??= ofVariable === undefined ? getCACertificates() : tls.rootCertificates;
    return setDefaultCACertificates([...initial, ...certificatesIn(pems.join("\n")).map(String)]);
  }
  // In older versions, every connection gets its context from this function. An added authority drops the extra ones.
  const extra = process.env["NODE_EXTRA_CA_CERTS"];
  initial ??= ofVariable === undefined && extra && existsSync(extra) ? [readFileSync(extra, "utf8")] : [];
  const all = [...initial, ...pems];
  tls.createSecureContext = (options) => {
    const secure = createSecureContext(options);
    const context = secure.context as { addCACert(pem: string): void };
    if (options?.ca === undefined) for (const pem of all) context.addCACert(pem);
    return secure;
  };
}
