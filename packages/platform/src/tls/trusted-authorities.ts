/**
 * The authorities in `QUIPU_CA_FILE`, which a process trusts when it connects to a node. `bin/quipu` passes the file to
 * Node.js, which reads it only once. A gateway or a standby runs for longer than an authority lasts.
 */
import { readFileSync } from "node:fs";
import tls from "node:tls";
import { QuipuError } from "@quipu/core";
import { fileProblem } from "../process/file-problem.ts";
import { type FileChange, SecretFiles } from "../secrets/secret-watch.ts";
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

  get fingerprints(): string {
    return this.#fingerprints;
  }

  findChange(): FileChange | undefined {
    const content = this.#read();
    if (content === this.#text) return undefined;
    const accept = (): void => {
      this.#take(content);
      trustByDefault(content);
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
    return new QuipuError("INVALID_CONFIGURATION", `${this.setting}: ${text}`);
  }
}

const { createSecureContext } = tls;

/**
 * Replaces the authorities that all new connections trust besides the well-known ones. It has to be the default of the
 * process, because `fetch` takes no authorities.
 */
function trustByDefault(pem: string): void {
  const { setDefaultCACertificates } = tls as { setDefaultCACertificates?: (all: readonly string[]) => void };
  if (setDefaultCACertificates !== undefined)
    return setDefaultCACertificates([...tls.rootCertificates, ...certificatesIn(pem).map(String)]);
  // Node.js has that function only since 22.19. In older versions, every connection gets its context from this one.
  tls.createSecureContext = (options) => {
    const secure = createSecureContext(options);
    if (options?.ca === undefined) (secure.context as { addCACert(pem: string): void }).addCACert(pem);
    return secure;
  };
}
