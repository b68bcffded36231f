/** PostgreSQL's URLs and variables mean what they mean to libpq, or are refused. */
import { cpSync, mkdirSync } from "node:fs";
import { userInfo } from "node:os";
import path from "node:path";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { parsePostgresUrl, postgresAccess } from "../src/config/postgres-url.ts";

const root = temporaryDirectory();
const directory = (await testCertificates(path.join(root, "tls"), "db")).directory("db");
const authority = path.join(directory, "ca.crt");

const accessOf = (url: string, environment: Record<string, string> = {}, tlsDirectory?: string) =>
  postgresAccess(parsePostgresUrl(`postgres://${url}`, "URL"), environment, tlsDirectory);

test.each([
  ["u@db/shop", {}, ["require"]],
  ["u@localhost,127.0.0.2,[::1],10.0.0.1,%2Frun/shop", {}, ["prefer", "prefer", "prefer", "require", "disable"]],
  ["u@localhost,db/shop?sslmode=allow", {}, ["allow", "require"]],
  ["u@localhost/shop?host=db", {}, ["require"]],
  ["u@db/shop?sslmode=disable", { PGSSLMODE: "require" }, ["disable"]],
  ["u@db/shop", { PGSSLMODE: "disable" }, ["disable"]],
  ["u@localhost/shop", { PGSSLMODE: "verify-full" }, ["verify-full"]],
  ["u@localhost/shop", { PGSSLMODE: "" }, ["prefer"]],
  ["u@localhost/shop?ssl=true", {}, ["require"]],
  ["u@db/shop?sslrootcert=system", {}, ["verify-full"]],
])("the TLS of %s with %o is %o", (url, environment, modes) => {
  expect(accessOf(url, environment).servers.map(({ sslMode }) => sslMode)).toEqual(modes);
});

test("the URL takes precedence over the variables, and those over the defaults", () => {
  const environment = { PGHOST: "a,b", PGPORT: "6", PGUSER: "env", PGDATABASE: "base", PGPASSWORD: "word" };
  expect(accessOf("", environment)).toMatchObject({
    servers: ["a", "b"].map((host) => ({ host, port: 6, user: "env", database: "base" })),
    password: "word",
  });
  expect(accessOf("u:p@ss@[::1]:7/my%20shop", environment)).toMatchObject({
    servers: [{ host: "::1", port: 7, user: "u", database: "my shop" }],
    password: "p@ss",
  });
  expect(accessOf("a,b:7", environment).servers.map(({ port }) => port)).toEqual([5432, 7]);
  expect(accessOf("db").servers).toMatchObject([{ user: userInfo().username, database: userInfo().username }]);
  expect(accessOf("u@db:7/shop?password=a+b@c").password).toBe("a+b@c");
});

test("settings of the session and of the login are passed on", () => {
  const environment = { PGTZ: "Asia/Tokyo", PGAPPNAME: "mine", PGCHANNELBINDING: "require", PGCONNECT_TIMEOUT: "9" };
  expect(accessOf("u@db/shop?options=-c%20search_path%3Dshop", environment).servers).toMatchObject([
    {
      channelBinding: "require",
      connectTimeoutMs: 9000,
      startup: { timezone: "Asia/Tokyo", application_name: "mine", options: "-c search_path=shop" },
    },
  ]);
});

test("the authority comes from the URL, --datastore-tls, the environment or the home directory", () => {
  const home = path.join(root, "home");
  mkdirSync(path.join(home, ".postgresql"), { recursive: true });
  cpSync(authority, path.join(home, ".postgresql/root.crt"));
  for (const access of [
    accessOf(`u@db/shop?sslmode=verify-ca&sslrootcert=${authority}`, { PGSSLROOTCERT: "gone" }),
    accessOf("u@db/shop?sslmode=verify-ca", { PGSSLROOTCERT: "gone" }, directory),
    accessOf("u@db/shop?sslmode=verify-ca", { PGSSLROOTCERT: authority }),
    accessOf("u@db/shop", { HOME: home }),
  ]) {
    expect(access.tls?.ca).toContain("BEGIN CERTIFICATE");
  }
  expect(accessOf("u@db/shop", { PGSSLMODE: "disable" }, directory).servers).toMatchObject([
    { sslMode: "verify-full" },
  ]);
  expect(accessOf(`u@db/shop?sslrootcert=${authority}`).servers).toMatchObject([{ sslMode: "verify-full" }]);
});

test.each([
  ["u@db/shop?sslmode=verify-ca", {}, /verify-ca requires sslrootcert/],
  ["u@db/shop?sslmode=require&sslrootcert=system", {}, /requires sslmode=verify-full/],
  ["u@db/shop?sslmode=no-verify", {}, /has sslmode=no-verify; supported values/],
  ["u@db/shop?sslmode=", {}, /supported values/],
  ["u@db/shop?channel_binding=yes", {}, /supported values/],
  ["u@db/shop?gssencmode=require", {}, /supported values/],
  ["u@db/shop?target_session_attrs=standby", {}, /supported values/],
  ["u@db/shop?sslnegotiation=direct", {}, /requires sslmode=require/],
  ["u@db/shop?sslpassword=hidden", {}, /has the parameter sslpassword/],
  ["u@db/shop?password=a&hidden", {}, /without "="/],
  ["u:1/hidden@db/shop", {}, /%2F/],
  ["u:hidden%@db/shop", {}, /%25/],
  ["u@db:70000/shop", {}, /from 1 to 65535/],
  ["u@a,b,c/shop?port=1,2", {}, /3 hosts, but 2 ports/],
  ["u@a,/shop", {}, /each host must be/],
  ["u@/shop", {}, /has no host/],
  ["u@db/shop", { PGSSLMODE: "on" }, /PGSSLMODE=on/],
  ["u@db/shop", { PGSERVICE: "prod" }, /PGSERVICE: unset it/],
  ["u@db/shop", { PGREQUIREAUTH: "scram-sha-256" }, /PGREQUIREAUTH: unset it/],
  ["u@db/shop", { PGSSLCRL: "root.crl" }, /PGSSLCRL: unset it/],
])("%s with %o is refused, and no secret is shown", (url, environment, reason) => {
  expect(() => accessOf(url, environment)).toThrow(reason);
  expect(() => accessOf(url, environment)).not.toThrow(/hidden/);
});
