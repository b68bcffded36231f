/** Addresses of servers that speak the Redis protocol: `redis://[[user]:password@]host[:port][/database]`. */
import { QuipuError } from "@quipu/core";

export interface RespAddress {
  readonly host: string;
  readonly port: number;
  readonly user: string | undefined;
  readonly password: string | undefined;
  readonly database: number;
  readonly isTls: boolean;
}

/** Protocol, whether it uses TLS, and the default port. */
const protocols: ReadonlyMap<string, readonly [isTls: boolean, port: number]> = new Map([
  ["redis:", [false, 6379]],
  ["rediss:", [true, 6379]],
  ["quipu:", [false, 7379]],
  ["quipus:", [true, 7379]],
]);

export function isRespAddress(text: string): boolean {
  return [...protocols.keys()].some((protocol) => text.startsWith(`${protocol}//`));
}

/** Splits an address with a list of hosts into one address for each host, because URLs have no lists. */
export function splitHosts(text: string): readonly string[] {
  const [, start = "", hosts = text, end = ""] = /^([a-z]+:\/\/(?:[^/@]*@)?)([^/?#@]*)(.*)$/s.exec(text) ?? [];
  return hosts.split(",").map((host) => `${start}${host}${end}`);
}

/** The database that the address names, if it names one. */
export function databaseIn(text: string): number | undefined {
  const digits = /^[a-z]+:\/\/[^/]*\/(\d+)(?:$|[?#])/.exec(text)?.[1];
  return digits === undefined ? undefined : Number(digits);
}

export function withDatabase(text: string, database: number): string {
  return text.replace(/^([a-z]+:\/\/[^/?#]*)(?:\/\d*)?/, `$1/${database}`);
}

/** Parses an address. Error messages do not contain it, because it may have a password. */
export function parseRespAddress(text: string): RespAddress {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  const [isTls, defaultPort] = protocols.get(url?.protocol ?? "") ?? [];
  const path = /^\/?(\d{0,5})$/.exec(url?.pathname ?? "-");
  if (url === undefined || isTls === undefined || url.hostname === "" || path === null) {
    throw new QuipuError("INVALID_CONFIGURATION", "expected an address like redis://:password@host:6379/0");
  }
  return {
    // Only URLs put brackets around an IPv6 address.
    host: url.hostname.replace(/^\[(.*)\]$/, "$1"),
    port: url.port === "" ? (defaultPort ?? 0) : Number(url.port),
    user: url.username === "" ? undefined : decode(url.username),
    password: url.password === "" ? undefined : decode(url.password),
    database: Number(path[1]),
    isTls,
  };
}

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch (cause) {
    const text = "the user and the password in an address must be percent-encoded";
    throw new QuipuError("INVALID_CONFIGURATION", text, { cause });
  }
}

/** Formats an address for messages, without the password. */
export function nameOfAddress({ host, port, database, isTls }: RespAddress): string {
  const name = host.includes(":") ? `[${host}]` : host;
  return `${isTls ? "rediss" : "redis"}://${name}:${port}${database === 0 ? "" : `/${database}`}`;
}
