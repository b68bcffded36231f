/** Numbers, times and commands as people read them. */

/** Digits in groups of three. Any size: it is a text. */
export function integer(text: string): string {
  return text.replace(/\B(?=(\d{3})+$)/g, "\u202f");
}

const units: readonly (readonly [seconds: number, name: string])[] = [
  [86_400, "d"],
  [3_600, "h"],
  [60, "min"],
  [1, "s"],
];

/** The largest unit that fits, such as `12 min`. */
export function duration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1_000));
  const [size, name] = units.find(([each]) => seconds >= 2 * each) ?? ([1, "s"] as const);
  return `${Math.floor(seconds / size)} ${name}`;
}

/** `12:04:11` */
export function clock(atMs: number): string {
  return new Date(atMs).toLocaleTimeString("en-GB");
}

/** What terminals obey, and what nobody sees. */
const unseen = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;

/** A command line for a shell, also if others have chosen the names in it: pasted into a terminal, it runs nothing else. */
export function commandLine(words: readonly string[]): string {
  return words.map(shellWord).join(" ");
}

function shellWord(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (!unseen.test(word)) return `'${word.replaceAll("'", `'\\''`)}'`;
  // Three octal digits for each byte mean the same in all shells that know $'', whatever follows, and in all languages.
  const escaped = Array.from(word, (character) => {
    if (!unseen.test(character) && !/['\\!]/.test(character)) return character;
    return Array.from(new TextEncoder().encode(character), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
  });
  return `$'${escaped.join("")}'`;
}

/** A command for the cluster of this page, which need not be the one that `quipu` asks by default. */
export function quipuCommand(words: readonly string[]): string {
  return withEndpoint(commandLine(["quipu", ...words]), location.origin);
}

/** `command`: a line that asks the node of this page. */
export function withEndpoint(command: string, origin: string): string {
  const isDefault = origin === "http://127.0.0.1:7380" || origin === "http://localhost:7380";
  return isDefault ? command : `${command} ${commandLine(["--endpoint", origin])}`;
}

/** A server that listens on all addresses does not know its own, but it is often that of this page. */
export function reachable(host: string): string {
  return host === "0.0.0.0" || host === "::" ? location.hostname.replace(/^\[(.*)\]$/, "$1") : host;
}

export interface RedisAddress {
  readonly host: string;
  readonly port: number;
  readonly isTls: boolean;
  /** Undefined: the server asks for no token. */
  readonly user: string | undefined;
}

/** It asks for the token, so that this is in no history of a shell. */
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

/** Undefined: the address names no counter. */
export function linkedCounter(hash: string): { readonly database: number; readonly name: string } | undefined {
  const [, key, database] = /^#\/counter\/([^?]+)(?:\?database=(\d+))?$/.exec(hash) ?? [];
  if (key === undefined) return undefined;
  return { database: Number(database ?? 0), name: decoded(key) };
}

/** People write addresses by hand, with a % that means itself. */
function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function counterLink(database: number, key: string): string {
  return `#/counter/${encodeURIComponent(key)}${database === 0 ? "" : `?database=${database}`}`;
}
