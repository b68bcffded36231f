/**
 * Reads the values of settings from flags, environment and file. Flags override the environment, which overrides the
 * file. Unknown names and invalid values are refused; the error names their source and the expected value.
 */
import { readFile } from "node:fs/promises";
import { fileProblem } from "@quipu/platform/process/file-problem";
import { fieldOf, type SettingName, settingNames, settings, type SettingValues, variableOf } from "./settings.ts";
import { suggestion } from "./suggest.ts";
import { invalidConfiguration } from "./value-types.ts";

/** The YAML file with settings, whose path is in `--config` or `QUIPU_CONFIG`. */
export interface ConfigurationFile {
  /** The path of the file, for error messages. */
  readonly file: string;
  /** The values by setting name. */
  readonly settings: Readonly<Record<string, unknown>>;
}

export interface ConfigurationSources {
  /** The values from the command line, by setting name. */
  readonly flags: Readonly<Record<string, unknown>>;
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly file?: ConfigurationFile | undefined;
}

/** The source of each setting that was given: `--resp-port`, `QUIPU_RESP_PORT` or `resp-port in quipu.yaml`. */
export type Given = ReadonlyMap<SettingName, string>;

/** Names that later releases will use. They are refused with a clear message instead of "unknown setting". */
export const reservedNames: readonly string[] = ["workers"];

/** Variables that Quipu uses, but that are not settings of the server. */
export const otherVariables: ReadonlySet<string> = new Set([
  "QUIPU_CONFIG",
  "QUIPU_CA_FILE",
  "QUIPU_ENDPOINT",
  "QUIPU_LOCK_NAME",
  "QUIPU_LOCK_TOKEN",
  "QUIPU_TOKEN",
]);

/** Reads the YAML file. Rejects with INVALID_CONFIGURATION if it cannot be read, or does not contain settings. */
export async function readConfigurationFile(file: string): Promise<ConfigurationFile> {
  let document: unknown;
  try {
    // Most servers have no file, and start faster without the parser.
    const { parse } = await import("yaml");
    document = parse(await readFile(file, "utf8"));
  } catch (error) {
    throw invalidConfiguration(`cannot read the configuration file ${file}: ${fileProblem(error)}`, error);
  }
  if (typeof document !== "object" || Array.isArray(document)) {
    throw invalidConfiguration(`${file}: expected settings, one "name: value" per line`);
  }
  return { file, settings: { ...document } };
}

/** Returns the value of every setting, each checked by itself. Throws INVALID_CONFIGURATION. */
export function readValues({ flags, environment, file }: ConfigurationSources): {
  values: SettingValues;
  given: Given;
} {
  const given = new Map<SettingName, string>();
  const raw = new Map<SettingName, unknown>();
  /** `spell` writes the name of a setting as the source does. */
  const add = (word: string, value: unknown, where: string, spell: (name: string) => string): void => {
    if (value === undefined) return;
    const name = settingNames.find((each) => spell(each) === word);
    if (name === undefined) throw unknownName(word, where, spell);
    given.set(name, where);
    raw.set(name, value);
  };
  for (const [key, value] of Object.entries(file?.settings ?? {})) add(key, value, `${key} in ${file?.file}`, String);
  for (const [variable, value = ""] of Object.entries(environment)) {
    if (!variable.startsWith("QUIPU_") || otherVariables.has(variable) || isServiceVariable(variable, value)) continue;
    add(variable, environment[variable], variable, variableOf);
  }
  for (const [key, value] of Object.entries(flags)) add(`--${key}`, value, `--${key}`, (name) => `--${name}`);
  const fields = settingNames.map((name) => {
    const where = given.get(name);
    return [fieldOf(name), where === undefined ? settings[name].default : settings[name].type(raw.get(name), where)];
  });
  return { values: Object.fromEntries(fields) as SettingValues, given };
}

function unknownName(word: string, where: string, spell: (name: string) => string): Error {
  if (reservedNames.map(spell).includes(word)) return invalidConfiguration(`${where} is reserved for a later release`);
  const kind = spell === variableOf ? "variable" : "setting";
  return invalidConfiguration(`unknown ${kind} ${where}${suggestion(word, settingNames.map(spell))}`);
}

/**
 * True for the variables that Kubernetes and Docker set in a container for each service that it can reach. For a service
 * called `quipu` or `quipu-http`, they have the prefix of Quipu's settings, but are not settings.
 */
function isServiceVariable(variable: string, value: string): boolean {
  // QUIPU_SERVICE_HOST, QUIPU_SERVICE_PORT and QUIPU_SERVICE_PORT_RESP.
  if (/_SERVICE_(HOST|PORT|PORT_[A-Z0-9_]+)$/.test(variable)) return true;
  // QUIPU_PORT_7379_TCP and QUIPU_PORT_7379_TCP_ADDR.
  if (/_PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?$/.test(variable)) return true;
  // QUIPU_HTTP_PORT=tcp://10.96.0.11:7380 has the name of a setting, but a port number never looks like that.
  return variable.endsWith("_PORT") && /^(tcp|udp|sctp):\/\//.test(value);
}
