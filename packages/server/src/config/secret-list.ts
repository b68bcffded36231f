/** A secret from a variable or a file. A file has two, one on each line, while one replaces the other. */
import { invalidConfiguration } from "@quipu/core";
import { type FileChange, fingerprintOf, SecretFiles } from "@quipu/platform/secrets/secret-watch";
import { proofsMax } from "@quipu/protocol";
import { readSecret, secretLines, type SecretSource } from "./secret-text.ts";

/** The old secret and the new one. A handshake between nodes has room for no more. */
const secretsMax = proofsMax;

interface ListSource extends SecretSource {
  /** The flag or variable, for messages. */
  readonly setting: string;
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
  readonly #source: ListSource;
  #text: string;
  #values: readonly string[];
  #fingerprints: readonly string[] | undefined;

  /** Throws INVALID_CONFIGURATION. */
  constructor(source: ListSource) {
    super();
    this.setting = source.setting;
    this.#source = source;
    this.#text = readSecret(source);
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
    const content = readSecret(this.#source);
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
    const { file, parse } = this.#source;
    const lines = secretLines(text);
    const where = file === undefined ? this.setting : `${this.setting}: ${file}`;
    if (lines.length > secretsMax)
      throw invalidConfiguration(`${where}: ${lines.length} lines; expected one secret, or an old and a new one`);
    // They come from UTF-16, or fill the end of a file after a crash.
    const broken = lines.find((line) => line.text.includes("\0"));
    if (broken !== undefined)
      throw invalidConfiguration(`${where}, line ${broken.number}: a secret must be UTF-8 text without null bytes`);
    if (lines.length === 0) return [parse("", where)];
    return lines.map((line) => parse(line.text, `${where}, line ${line.number}`));
  }
}
