/**
 * Refuses requests that a foreign web page makes through its visitor's browser.
 *
 * Without tokens, the server trusts any client that reaches it, and a browser on this machine reaches it on behalf of
 * any open page. So the browser's headers decide: `Origin` and `Sec-Fetch-Site` say which page sent a request, and a
 * page can forge neither. A page whose owner points its host name at 127.0.0.1 (DNS rebinding) has the same origin, but
 * its `Host` is not one of ours. If tokens are required, a page would have to know one, and none of this is needed
 * (docs/design/security.md#untrusted-clients).
 */
import type { IncomingHttpHeaders } from "node:http";
import { isIP } from "node:net";

export interface WebRequest {
  readonly method: string;
  readonly headers: IncomingHttpHeaders;
}

/** Most clients send the same `Host`, and parsing it is slow. */
let lastOwnHost: string | undefined;

/**
 * Returns the reason to refuse a request, or undefined if it is allowed. `allowedHosts` is the setting `allowed-hosts`,
 * in lower case.
 */
export function refusalOfPage({ method, headers }: WebRequest, allowedHosts: readonly string[]): string | undefined {
  const { host, origin } = headers;
  if (host !== undefined && host !== lastOwnHost) {
    const name = hostNameOf(host);
    if (name !== undefined && isOurs(name)) lastOwnHost = host;
    else if (name === undefined || !allowedHosts.includes(name))
      return `the Host header ${shown(host)} is not a known name of this server; ${advice(name)}`;
  }
  const site = headers["sec-fetch-site"];
  // Only browsers send this header. "none" means that the user entered the address.
  if (site === "same-origin" || site === "none") return undefined;
  if (origin === undefined) {
    const isRead = method === "GET" || method === "HEAD";
    // A link or an image changes nothing, and the page cannot read the reply.
    return site === undefined || isRead
      ? undefined
      : `the request came from a web page on another site; ${advice(undefined)}`;
  }
  const page = urlOf(origin);
  const isSame = page !== undefined && hostsSeen(headers).some((seen) => isSameHost(page, seen));
  if (isSame || (page !== undefined && allowedHosts.includes(bare(page.hostname)))) return undefined;
  return `the request came from a web page on ${shown(origin)}; ${advice(page === undefined ? undefined : bare(page.hostname))}`;
}

function advice(name: string | undefined): string {
  const example = name === undefined ? "" : ` (--allowed-hosts ${name})`;
  return `to allow this, add its host name${example} or require authentication (--admin-secret-file)`;
}

/** True for IP addresses, `localhost`, and names without a dot. An attacker cannot register such a name. */
function isOurs(name: string): boolean {
  return isIP(name) !== 0 || !name.includes(".") || name.endsWith(".localhost");
}

/**
 * The host names that the browser used. A proxy may have changed `Host`. A page cannot set `X-Forwarded-Host`, because
 * that needs a preflight request, which is refused.
 */
function hostsSeen({ host, "x-forwarded-host": forwarded }: IncomingHttpHeaders): readonly string[] {
  const first = typeof forwarded === "string" ? forwarded.split(",", 1)[0]?.trim() : undefined;
  return [host, first].filter((seen) => seen !== undefined);
}

/** True if `host` is that of the page. Either side may omit the default port of the page's scheme. */
function isSameHost(page: URL, host: string): boolean {
  return urlOf(`${page.protocol}//${host}`)?.host === page.host;
}

/** The host name in `name`, `name:port` or `[address]:port`, in lower case and without brackets. */
function hostNameOf(host: string): string | undefined {
  const url = urlOf(`http://${host}`);
  return url === undefined || url.pathname !== "/" || url.username !== "" ? undefined : bare(url.hostname);
}

function bare(hostname: string): string {
  return hostname.replace(/^\[|\]$|\.$/g, "");
}

function urlOf(text: string): URL | undefined {
  return URL.canParse(text) ? new URL(text) : undefined;
}

const shownCharactersMax = 100;

function shown(text: string): string {
  return JSON.stringify(text.slice(0, shownCharactersMax));
}
