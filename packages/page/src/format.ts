/** Formats numbers, times, command lines and links for the user. */
import { visibleText } from "./visible-text.ts";

/** Groups the digits of an integer in threes. It takes text, so the integer may have any size. */
export function integer(text: string): string {
  return text.replace(/\B(?=(\d{3})+$)/g, "\u202f");
}

const units: readonly (readonly [seconds: number, name: string])[] = [
  [86_400, "d"],
  [3_600, "h"],
  [60, "min"],
  [1, "s"],
];

/** Formats a duration in the largest unit that fits at least twice, such as `12 min`. */
export function duration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1_000));
  const [size, name] = units.find(([each]) => seconds >= 2 * each) ?? ([1, "s"] as const);
  return `${Math.floor(seconds / size)} ${name}`;
}

/** Formats a time of day, such as `12:04:11`. */
export function clock(atMs: number): string {
  return new Date(atMs).toLocaleTimeString("en-GB");
}

/** Formats a date and a time, such as `17 Jan 2027, 00:00:00 CET`. The default zone is that of the browser. */
export function moment(atMs: number, timeZone?: string): string {
  return new Date(atMs).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "long", timeZone });
}

/** Returns the zone, or UTC if the browser is too old to know it. */
export function knownZone(timeZone: string): string {
  try {
    day(0, timeZone);
    return timeZone;
  } catch {
    return "UTC";
  }
}

/** Formats a date, such as `17 Jan 2027`. */
export function day(atMs: number, timeZone?: string): string {
  return new Date(atMs).toLocaleString("en-GB", { dateStyle: "medium", timeZone });
}

/** Rounds a number to three digits, such as `1.25M`. */
export function compact(value: number): string {
  return new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" }).format(value);
}

/** Formats a size, such as `1.5 GiB`. */
export function size(mebibytes: number): string {
  if (mebibytes < 1024) return `${Math.round(mebibytes)} MiB`;
  return mebibytes < 1024 ** 2 ? `${(mebibytes / 1024).toFixed(1)} GiB` : `${(mebibytes / 1024 ** 2).toFixed(1)} TiB`;
}

const ruleNames: Readonly<Record<string, string>> = {
  MIN: "Minimum",
  MAX: "Maximum",
  RATE: "Drains at",
  ONLYUP: "Increase only",
  OVERDRAFT: "Overdraft",
  RETENTION: "Keeps replies for",
  REFUSALS: "Keeps rejections for",
  EVERY: "Resets every",
  ZONE: "Time zone",
  FROM: "Windows start",
  KEEP: "Windows kept",
  PERIOD: "Billing period",
  WARNBELOW: "Warns below",
  WARNABOVE: "Warns above",
};

/** Returns the label for a property of a rule, given as in Q.RULE (`WARN BELOW`) or as in JSON (`warnBelow`). */
export function ruleName(property: string): string {
  return ruleNames[property.replace(" ", "").toUpperCase()] ?? property;
}

/** Formats the value of such a property: `day ZONE Europe/Berlin` becomes `day (Europe/Berlin)`. */
export function ruleValue(value: string): string {
  if (/^-?\d+$/.test(value)) return integer(value);
  return value.replace(/ZONE (\S+)/, "($1)").replace(/\b(?:FROM|NONE|YES)\b/, (word) => word.toLowerCase());
}

/** True if the text has control characters, which terminals interpret, or invisible ones. */
const hasUnseen = (text: string): boolean => visibleText(text) !== text;

/**
 * Quotes words for a shell, so that the pasted line runs nothing else, even if an attacker has chosen the names in it.
 */
export function commandLine(words: readonly string[]): string {
  return words.map(shellWord).join(" ");
}

function shellWord(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (!hasUnseen(word)) return `'${word.replaceAll("'", `'\\''`)}'`;
  // Three octal digits for each byte mean the same in all shells that support $'', whatever follows, and in all
  // locales.
  const escaped = Array.from(word, (character) => {
    if (!hasUnseen(character) && !/['\\!]/.test(character)) return character;
    return Array.from(new TextEncoder().encode(character), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
  });
  return `$'${escaped.join("")}'`;
}

/** Returns a `quipu` command line for the cluster of this page, which need not be the default endpoint. */
export function quipuCommand(words: readonly string[]): string {
  return withEndpoint(commandLine(["quipu", ...words]), location.origin);
}

/** Adds `--endpoint` to a `quipu` command line, unless `origin` is the default endpoint. */
export function withEndpoint(command: string, origin: string): string {
  const isDefault = origin === "http://127.0.0.1:7380" || origin === "http://localhost:7380";
  return isDefault ? command : `${command} ${commandLine(["--endpoint", origin])}`;
}

/**
 * Replaces a wildcard listen address with the host of this page. A server that listens on all addresses does not know
 * its own, but it is often that host.
 */
export function reachable(host: string): string {
  return host === "0.0.0.0" || host === "::" ? location.hostname.replace(/^\[(.*)\]$/, "$1") : host;
}

export interface RedisAddress {
  readonly host: string;
  readonly port: number;
  readonly isTls: boolean;
  /** The user to log in as. Undefined if the server requires no token. */
  readonly user: string | undefined;
}

/** Returns a `redis-cli` command line. It prompts for the token, so that the token stays out of the shell's history. */
export function redisCommand(address: RedisAddress, database: number, words: readonly string[]): string {
  const { host, port, isTls, user } = address;
  return commandLine([
    "redis-cli",
    ...(host === "127.0.0.1" || host === "localhost" ? [] : ["-h", host]),
    ...["-p", String(port)],
    ...(isTls ? ["--tls"] : []),
    ...(user === undefined ? [] : ["--user", user, "--askpass"]),
    ...(database === 0 ? [] : ["-n", String(database)]),
    ...words,
  ]);
}

/** Returns the counter or the customer that a URL fragment names, or undefined if it names none of this kind. */
export function linkedCounter(
  hash: string,
  kind: "counter" | "customer" = "counter",
): { readonly database: number; readonly name: string } | undefined {
  const [, found, key, database] = /^#\/(\w+)\/([^?]+)(?:\?database=(\d+))?$/.exec(hash) ?? [];
  if (found !== kind || key === undefined) return undefined;
  return { database: Number(database ?? 0), name: decoded(key) };
}

/** Decodes percent-encoding, or returns the text unchanged: a URL typed by hand may have a literal %. */
function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function counterLink(database: number, key: string, kind: "counter" | "customer" = "counter"): string {
  return `#/${kind}/${encodeURIComponent(key)}${database === 0 ? "" : `?database=${database}`}`;
}

/** A view of the keys with a prefix. */
export interface PrefixRoute {
  readonly view: "keys" | "limits" | "rules";
  readonly database: number;
  readonly prefix: string;
}

/** Returns the view of a prefix that a URL fragment names, or undefined if it names none. */
export function linkedPrefix(hash: string): PrefixRoute | undefined {
  const [, view, prefix = "", database] =
    /^#\/(keys|limits|rules)(?:\/([^?]*))?(?:\?database=(\d+))?$/.exec(hash) ?? [];
  if (view === undefined) return undefined;
  return { view: view as PrefixRoute["view"], database: Number(database ?? 0), prefix: decoded(prefix) };
}

export function prefixLink({ view, database, prefix }: PrefixRoute): string {
  return `#/${view}/${encodeURIComponent(prefix)}${database === 0 ? "" : `?database=${database}`}`;
}

/** Returns the database whose plans a URL fragment names, or undefined if it names another view. */
export function linkedPlans(hash: string): { readonly database: number } | undefined {
  const match = /^#\/plans(?:\?database=(\d+))?$/.exec(hash);
  return match === null ? undefined : { database: Number(match[1] ?? 0) };
}

export function plansLink(database: number): string {
  return `#/plans${database === 0 ? "" : `?database=${database}`}`;
}

/** Returns the address of another node's page. */
export function nodeLink(http: { readonly host: string; readonly port: number } | null): string {
  if (http === null) return "#/";
  const host = reachable(http.host);
  return `${location.protocol}//${host.includes(":") ? `[${host}]` : host}:${http.port}/`;
}
