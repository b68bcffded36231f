/** The YAML file with settings, whose path is in `--config` or `QUIPU_CONFIG`. */
import { readFile } from "node:fs/promises";
import { QuipuError } from "@quipu/core";
import { fileProblem } from "@quipu/platform/process/file-problem";

export interface ConfigurationFile {
  /** The path of the file, for error messages. */
  readonly file: string;
  /** The values by setting name. */
  readonly settings: Readonly<Record<string, unknown>>;
}

/** Reads the YAML file. Rejects with INVALID_CONFIGURATION if it cannot be read, or does not contain settings. */
export async function readConfigurationFile(file: string): Promise<ConfigurationFile> {
  let document: unknown;
  try {
    // Most servers have no file, and start faster without the parser.
    const { parse } = await import("yaml");
    document = parse(await readFile(file, "utf8"));
  } catch (error) {
    throw refuse(`cannot read the configuration file ${file}: ${fileProblem(error)}`, error);
  }
  if (typeof document !== "object" || Array.isArray(document)) {
    throw refuse(`${file}: expected settings, one "name: value" per line`);
  }
  return { file, settings: { ...document } };
}

function refuse(message: string, cause?: unknown): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message, { cause });
}
