/** Addresses of servers: the part of libpq's connection URLs that Quipu supports. */
import { readFileSync } from "node:fs";
import type { ConnectionOptions } from "node:tls";
import { QuipuError } from "@quipu/core";
import type { ClientConfig } from "pg";
import type { PostgresqlOptions, PostgresqlTls } from "./options.ts";

const sslModes = ["disable", "require", "verify-ca", "verify-full"] as const;
type SslMode = (typeof sslModes)[number];

const known: readonly string[] = ["sslmode", "sslrootcert", "sslcert", "sslkey", "channel_binding", "application_name"];

/** Throws INVALID_CONFIGURATION for an address that the client cannot use. */
export function parseEndpoint(
  endpoint: string,
  { user, tls }: Pick<PostgresqlOptions, "user" | "tls">,
): () => ClientConfig {
  const url = urlOf(endpoint);
  if (url.password !== "") throw invalid(endpoint, "contains a password; use the separate setting for it");
  for (const name of url.searchParams.keys()) {
    if (!known.includes(name))
      throw invalid(endpoint, `has the parameter ${name}; supported parameters: ${known.join(", ")}`);
  }
  const mode = url.searchParams.get("sslmode") ?? (tls === undefined ? "disable" : "verify-full");
  if (!isSslMode(mode)) throw invalid(endpoint, `has sslmode=${mode}; expected ${sslModes.join(", ")}`);
  const name = user?.name ?? decodeURIComponent(url.username);
  if (name === "") throw invalid(endpoint, "names no user: write postgres://user@host/database");
  const base: ClientConfig = {
    host: decodeURIComponent(url.hostname),
    port: Number(url.port === "" ? 5432 : url.port),
    database: decodeURIComponent(url.pathname.slice(1)) || name,
    user: name,
    ...(user === undefined ? {} : { password: user.password }),
    application_name: url.searchParams.get("application_name") ?? "quipu",
    enableChannelBinding: ["prefer", "require"].includes(url.searchParams.get("channel_binding") ?? ""),
  };
  // A function that is called for each connection, because certificates are renewed while the process runs.
  return () => ({ ...base, ssl: mode === "disable" ? false : tlsOptions(mode, url, tls?.()) });
}

function tlsOptions(mode: SslMode, { searchParams }: URL, tls: PostgresqlTls | undefined): ConnectionOptions {
  const file = (name: string): string | undefined => {
    const path = searchParams.get(name);
    if (path === null) return undefined;
    try {
      return readFileSync(path, "utf8");
    } catch (cause) {
      throw new QuipuError("INVALID_CONFIGURATION", `postgresql: ${name}=${path} cannot be read`, { cause });
    }
  };
  const [ca, cert, key] = [file("sslrootcert") ?? tls?.ca, file("sslcert") ?? tls?.cert, file("sslkey") ?? tls?.key];
  return {
    ...(ca === undefined ? {} : { ca }),
    ...(cert === undefined ? {} : { cert }),
    ...(key === undefined ? {} : { key }),
    // As in libpq: `require` without a certificate authority encrypts, but does not verify the server.
    rejectUnauthorized: mode !== "require" || ca !== undefined,
    ...(mode === "verify-full" ? {} : { checkServerIdentity: () => undefined }),
  };
}

function urlOf(endpoint: string): URL {
  const url = URL.canParse(endpoint) ? new URL(endpoint) : undefined;
  if (url !== undefined && /^postgres(?:ql)?:$/.test(url.protocol) && url.hostname !== "") return url;
  throw invalid(endpoint, "is not an address like postgres://user@host:5432/database");
}

function isSslMode(mode: string): mode is SslMode {
  return (sslModes as readonly string[]).includes(mode);
}

function invalid(endpoint: string, what: string): QuipuError {
  const shown = endpoint.replace(/(:\/\/[^:@/]*):[^@]*@/, "$1:...@");
  return new QuipuError("INVALID_CONFIGURATION", `postgresql: the endpoint ${shown} ${what}`);
}
