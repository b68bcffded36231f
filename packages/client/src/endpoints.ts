/** Parses the addresses of one or several endpoints. */
import { clusterNodesMax, ClusterPin, formatAddress, invalidConfiguration } from "@quipu/core";

export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

export interface Address {
  /** The endpoints: at least one, without duplicates. */
  readonly endpoints: readonly Endpoint[];
  readonly user: string;
  /** The token to log in with. Undefined if the address has none. */
  readonly token: string | undefined;
  readonly isTls: boolean;
  /** The number of the database, as in `SELECT`. */
  readonly database: number;
  /** The cluster that all connections to this address stay with. Undefined if the server may be Redis. */
  readonly pin: ClusterPin | undefined;
}

/** The protocols that a client accepts, without and with TLS. Errors suggest the first of each. */
export interface Protocols {
  readonly plain: readonly string[];
  readonly tls: readonly string[];
  defaultPort(isTls: boolean): number;
}

const quipuPort = 7379;

/** The name that Redis uses if only a password is given. */
export const defaultUser = "default";

/** The maximum number of endpoints in an address. A few are enough to find the others. */
const endpointsMax = 64;

/** The maximum number of endpoints to which a client keeps a connection: those given, and those of all nodes. */
export const linksMax: number = endpointsMax + clusterNodesMax;

/**
 * Parses `quipu://[[user]:token@]host[:port][,host[:port]…][/database][?parameters]`, or several such addresses;
 * `quipus://` uses TLS. `redis://` and `rediss://` mean the same. Errors do not quote the address, which may have a token.
 */
export function parseAddress(address: string | readonly string[], defaultPort: number = quipuPort): Address {
  return parseAddressOf(
    { plain: ["quipu:", "redis:"], tls: ["quipus:", "rediss:"], defaultPort: () => defaultPort },
    address,
  );
}

/** Like {@link parseAddress}, with other protocols. */
export function parseAddressOf(protocols: Protocols, address: string | readonly string[]): Address {
  const parts = (typeof address === "string" ? [address] : address)
    .flatMap(splitHosts)
    .map((url) => parseOne(url, protocols));
  const [first] = parts;
  if (first === undefined) throw invalidConfiguration("no address was provided");
  const endpoints = new Map<string, Endpoint>();
  for (const { endpoint, user, token, isTls, database } of parts) {
    if (user !== first.user || token !== first.token) {
      throw invalidConfiguration("the addresses must have the same user and token");
    }
    if (isTls !== first.isTls) {
      throw invalidConfiguration("either all addresses must use TLS, or none");
    }
    if (database !== first.database) {
      throw invalidConfiguration("the addresses must name the same database");
    }
    endpoints.set(formatAddress(endpoint), endpoint);
  }
  if (endpoints.size > endpointsMax) {
    throw invalidConfiguration(`${endpoints.size} endpoints; at most ${endpointsMax} are allowed`);
  }
  const { user, token, isTls, database } = first;
  return {
    endpoints: [...endpoints.values()],
    user,
    token,
    isTls,
    database,
    pin: ClusterPin.ofAddresses([address].flat()),
  };
}

/** Creates one URL per host, because the URL standard has no lists. Other text stays unchanged. */
function splitHosts(url: string): readonly string[] {
  const [whole, scheme = "", authority = "", rest = ""] = /^([a-z]+:\/\/)([^/?#]*)(.*)$/su.exec(url) ?? [];
  if (whole === undefined) return [url];
  const hostsFrom = authority.lastIndexOf("@") + 1;
  const login = authority.slice(0, hostsFrom);
  return authority
    .slice(hostsFrom)
    .split(",")
    .map((host) => scheme + login + host + rest);
}

interface OneAddress extends Omit<Address, "endpoints" | "pin"> {
  readonly endpoint: Endpoint;
}

function parseOne(url: string, protocols: Protocols): OneAddress {
  const [plain = ""] = protocols.plain;
  const [tls = ""] = protocols.tls;
  let parsed: URL;
  try {
    parsed = new URL(url);
  } catch (cause) {
    throw invalidConfiguration(`the address is not a URL like ${plain}//[:token@]host:port`, cause);
  }
  // `localhost:7379` is a URL with the protocol `localhost:`.
  if (!url.includes("://")) {
    throw invalidConfiguration(`the address needs a protocol: ${plain}//host:port`);
  }
  const isTls = protocols.tls.includes(parsed.protocol);
  if (!isTls && !protocols.plain.includes(parsed.protocol)) {
    throw invalidConfiguration(`unknown protocol ${parsed.protocol}//, use ${plain}//, or ${tls}// for TLS`);
  }
  // Only URLs put brackets around an IPv6 address.
  const host = parsed.hostname.replace(/^\[(.*)\]$/, "$1");
  if (host === "") throw invalidConfiguration("the address has no host");
  const port = parsed.port === "" ? protocols.defaultPort(isTls) : Number(parsed.port);
  const [, database] = /^\/?(\d{0,5})$/.exec(parsed.pathname) ?? [];
  if (database === undefined || parsed.hash !== "") {
    throw invalidConfiguration("the address must end after the port, or after a database such as /3");
  }
  return {
    endpoint: { host, port },
    user: parsed.username === "" ? defaultUser : decodePart(parsed.username, "user"),
    token: parsed.password === "" ? undefined : decodePart(parsed.password, "token"),
    isTls,
    database: Number(database),
  };
}

/** The message does not contain the part, because it may be a secret. */
function decodePart(part: string, what: string): string {
  try {
    return decodeURIComponent(part);
  } catch (cause) {
    throw invalidConfiguration(`the ${what} in the address is not percent-encoded UTF-8`, cause);
  }
}
