/** A secret from a variable or a file. A file has two, one on each line, while one replaces the other. */
import { readFileSync, statSync } from "node:fs";
import { fileProblem } from "@quipu/platform/process/file-problem";
import { type FileChange, fingerprintOf, SecretFiles } from "@quipu/platform/secrets/secret-watch";
import { proofsMax } from "@quipu/protocol";
import { invalidConfiguration } from "./value-types.ts";

/** The old secret and the new one. A handshake between nodes has room for no more. */
const secretsMax = proofsMax;

export interface SecretSource {
  /** The flag or variable, for messages. */
  readonly setting: string;
  /** Takes precedence over `text`. */
  readonly file?: string | undefined;
  readonly text?: string | undefined;
  /** Checks a line, and returns its secret. Throws INVALID_CONFIGURATION. */
  readonly parse: (line: string, where: string) => string;
}

export class SecretList extends SecretFiles {
  readonly setting: string;
  /**
   * Rejects unless one of these secrets works. Set it for a secret that someone else checks. Without it, a new file has to
   * keep one of the secrets in use.
   */
  tryOut: ((values: readonly string[]) => Promise<void>) | undefined;
  readonly #source: SecretSource;
  #text: string;
  #values: readonly string[];
  #fingerprints: readonly string[] | undefined;

  /** Throws INVALID_CONFIGURATION. */
  constructor(source: SecretSource) {
    super();
    this.setting = source.setting;
    this.#source = source;
    this.#text = source.file === undefined ? (source.text ?? "") : readSecretFile(source.file);
    this.#values = this.#parse(this.#text);
  }

  /** The secrets in use, at least one. It is the same array until they change. */
  get values(): readonly string[] {
    return this.#values;
  }

  get isFromFile(): boolean {
    return this.#source.file !== undefined;
  }

  get fingerprints(): readonly string[] {
    return (this.#fingerprints ??= this.#values.map(fingerprintOf));
  }

  findChange(): FileChange | undefined {
    const { file } = this.#source;
    const content = file === undefined ? this.#text : readSecretFile(file);
    return content === this.#text
      ? undefined
      : { content, logsIn: this.tryOut !== undefined, accept: () => this.#renew(content) };
  }

  async #renew(text: string): Promise<void> {
    const [before, values] = [this.#values, this.#parse(text)];
    const refuse = (why: string): Error => invalidConfiguration(`${this.setting}: ${this.#source.file} ${why}`);
    // Nothing else tells a whole secret from its first half.
    const isTried = this.tryOut !== undefined && values.length === 1;
    if (!text.endsWith("\n") && !before.includes(values.at(-1) ?? "") && !isTried)
      throw refuse("may be truncated: end its last line with a newline");
    if (this.tryOut === undefined && !values.some((value) => before.includes(value)))
      throw refuse(
        "contains none of the secrets in use: keep the old one on its own line until all nodes have the new one",
      );
    if (!before.every((value) => values.includes(value))) {
      await this.tryOut?.(values).catch((error: unknown) => {
        throw refuse(`contains no working secret: ${(error as Error).message}`);
      });
    }
    this.#text = text;
    this.#values = values;
    this.#fingerprints = undefined;
    this.renewed();
  }

  #parse(text: string): readonly string[] {
    const lines = text.split(/\r?\n/).filter((line) => line.trim() !== "");
    if (lines.length > secretsMax)
      throw invalidConfiguration(
        `${this.setting}: ${lines.length} lines; expected one secret, or an old and a new one`,
      );
    // After a crash, the end of a file may be filled with zeros.
    if (text.includes("\0")) throw invalidConfiguration(`${this.setting}: a secret must be text without null bytes`);
    return (lines.length === 0 ? [""] : lines).map((line) => this.#source.parse(line, this.setting));
  }
}

/** The directory of Docker's secrets. They are readable by all users of the container, but it has only one. */
const containerSecrets = "/run/secrets/";
const readableByOthers = 0o004;

/**
 * Reads a file that holds a secret.
 * @throws {QuipuError} INVALID_CONFIGURATION if it cannot be read, or if every user of the machine can read it.
 */
export function readSecretFile(file: string): string {
  let secret: string;
  let mode: number;
  try {
    secret = readFileSync(file, "utf8");
    ({ mode } = statSync(file));
  } catch (error) {
    throw invalidConfiguration(`cannot read the secret file ${file}: ${fileProblem(error)}`, error);
  }
  if ((mode & readableByOthers) === 0 || file.startsWith(containerSecrets)) return secret;
  throw invalidConfiguration(
    `any user on this machine can read the secret in ${file}; restrict it with: chmod 600 ${file}`,
  );
}
