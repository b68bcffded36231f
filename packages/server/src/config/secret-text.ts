/** Reads every token, secret, password and key, from a file or a variable, for the server and for all commands. */
import { readFileSync, statSync } from "node:fs";
import { invalidConfiguration } from "@quipu/core";
import { fileProblem } from "@quipu/platform/process/file-problem";
import { decodeText } from "@quipu/platform/process/text-file";

export interface SecretSource {
  /** Takes precedence over `text`. */
  readonly file?: string | undefined;
  readonly text?: string | undefined;
  /** True if the file may hold random bytes, because only Quipu uses the secret. Those that are not UTF-8 read as U+FFFD. */
  readonly mayBeBinary?: boolean;
}

export interface SecretLine {
  /** Counted from 1. */
  readonly number: number;
  readonly text: string;
}

/** The directory of Docker's secrets. They are readable by all users of the container, but it has only one. */
const containerSecrets = "/run/secrets/";
const readableByOthers = 0o004;

/**
 * Returns the whole text of a secret, without a byte order mark.
 * @throws {QuipuError} INVALID_CONFIGURATION if its file cannot be read, is not text, or is readable by every user.
 */
export function readSecret({ file, text = "", mayBeBinary }: SecretSource): string {
  if (file === undefined) return text.replace(/^\uFEFF/, "");
  let bytes: Buffer;
  let mode: number;
  try {
    bytes = readFileSync(file);
    ({ mode } = statSync(file));
  } catch (error) {
    throw invalidConfiguration(`cannot read the secret file ${file}: ${fileProblem(error)}`, error);
  }
  if ((mode & readableByOthers) !== 0 && !file.startsWith(containerSecrets))
    throw invalidConfiguration(
      `any user on this machine can read the secret in ${file}; restrict it with: chmod 600 ${file}`,
    );
  return mayBeBinary === true ? new TextDecoder().decode(bytes) : decodeText(bytes, file);
}

/** Returns the lines that are not blank. They keep their spaces, which may be part of a password. */
export function secretLines(text: string): readonly SecretLine[] {
  const lines = text.split(/\r?\n/).map((line, index) => ({ number: index + 1, text: line }));
  return lines.filter((line) => line.text.trim() !== "");
}

/**
 * Returns the tokens in `QUIPU_TOKEN`, the last line first: it may be a copy of a file with an old and a new one.
 * @throws {QuipuError} INVALID_CONFIGURATION if one cannot be sent.
 */
export function tokensIn({ QUIPU_TOKEN: text }: { readonly QUIPU_TOKEN?: string | undefined }): readonly string[] {
  const tokens = secretLines(readSecret({ text })).map((line) => line.text.trim());
  if (tokens.some((token) => /[^ -~]/.test(token)))
    throw invalidConfiguration("QUIPU_TOKEN has a character that is not printable ASCII: copy the token again");
  return tokens.toReversed();
}

/** Throws INVALID_CONFIGURATION if an HTTP address has a login, which messages and the status would show. */
export function refuseLoginIn(address: string, where: string): void {
  if (address.includes("@"))
    throw invalidConfiguration(`${where}: expected http(s)://host:port without a login; set QUIPU_TOKEN instead`);
}
