/** A role with the documented privileges, its password, and TLS. */
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { lsn } from "@quipu/core";
import { type Postgres, postgresMissing, startPostgres, TemporaryDirectory } from "@quipu/processes";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import type { ExternalService } from "@quipu/log";
import type { SslMode } from "../src/mod.ts";
import { ask, bytes, makeNode, type NodeOptions } from "./harness.ts";

describe.skipIf(postgresMissing() !== undefined)("postgresql with passwords and TLS", () => {
  const directory = new TemporaryDirectory("certificates");
  const file = (name: string): string => path.join(directory.path, name);
  const openssl = (...words: readonly string[]): void => {
    execFileSync("openssl", words, { cwd: directory.path, stdio: "ignore" });
  };
  let server: Postgres;
  let endpoint = "";

  beforeAll(async () => {
    for (const name of ["authority", "stranger"]) {
      const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", `${name}.key`];
      openssl("req", "-x509", ...key, "-days", "2", "-subj", `/CN=${name}`, "-out", `${name}.crt`);
    }
    const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", "server.key"];
    openssl("req", "-new", ...key, "-subj", "/CN=server", "-out", "server.csr");
    writeFileSync(file("names"), "subjectAltName=DNS:localhost\n");
    const by = ["-CA", "authority.crt", "-CAkey", "authority.key", "-CAcreateserial", "-days", "2"];
    openssl("x509", "-req", "-in", "server.csr", ...by, "-extfile", "names", "-out", "server.crt");
    server = await startPostgres({
      hasReplica: true,
      tls: { certificate: readFileSync(file("server.crt"), "utf8"), key: readFileSync(file("server.key"), "utf8") },
      access: [
        "hostssl all quipu 127.0.0.1/32 scram-sha-256",
        "host all quipu 127.0.0.1/32 reject",
        "hostssl all plain 127.0.0.1/32 reject",
      ],
    });
    const [primary = ""] = server.endpoints;
    await ask(primary, "CREATE ROLE quipu LOGIN PASSWORD 'right'");
    await ask(primary, "CREATE SCHEMA quipu AUTHORIZATION quipu");
    endpoint = `postgres://quipu@localhost:${server.ports[0]}/postgres`;
  }, 120_000);
  afterAll(async () => {
    await server?.stop();
    directory.remove();
  });

  function open(sslMode: SslMode, options: Partial<NodeOptions> = {}): ExternalService {
    const { service } = makeNode({
      endpoints: [endpoint],
      passwords: () => ["right"],
      ...options,
      server: { sslMode, ...options.server },
    });
    onTestFinished(() => service.close());
    return service;
  }

  function trusting(name: string): Partial<NodeOptions> {
    return { tls: () => ({ ca: readFileSync(file(name), "utf8") }) };
  }

  test("a role that owns the schema, and nothing else, can do everything", async () => {
    const service = open("verify-full", trusting("authority.crt"));
    await service.createLog("a");
    const log = await service.openLog("a");
    const head = await log.append(await log.head(), bytes("x"), lsn(2));
    expect(head).toMatchObject({ nextBatch: 2 });
    await log.trim(2, lsn(1));
    await log.seal();
    expect(await log.head()).toMatchObject({ firstBatch: 2, sealed: true });
    expect(await service.registers.compareAndSet("r", 0, bytes("x"))).toBe(true);
    await service.blobs.put("b", bytes("x"));
    expect(await service.blobs.list("")).toEqual(["b"]);
    await service.removeLog("a");
  });

  test("sslmode=require without an authority only encrypts, and channel binding then identifies the server", async () => {
    expect(await open("require").registers.get("none")).toBeUndefined();
    expect(await open("require", { server: { channelBinding: "require" } }).registers.get("none")).toBeUndefined();
  });

  test.each(["allow", "prefer"] as const)("sslmode=%s finds the kind of connection that is allowed", async (mode) => {
    await ask(server.endpoints[0] ?? "", "DROP ROLE IF EXISTS plain; CREATE ROLE plain LOGIN IN ROLE quipu");
    for (const user of ["quipu", "plain"])
      expect(await open(mode, { server: { user } }).registers.get("none")).toBeUndefined();
  });

  test("of two passwords, the one that works is used; new passwords replace the connections", async () => {
    const [primary = ""] = server.endpoints;
    let passwords = ["right"];
    const { registers } = open("require", {
      server: { startup: { application_name: "renewed" } },
      passwords: () => passwords,
    });
    const read = (): Promise<unknown> => Promise.all(["a", "b", "c"].map((name) => registers.get(name)));
    const sessions = (): Promise<readonly unknown[]> =>
      ask(primary, "SELECT pid FROM pg_stat_activity WHERE application_name = 'renewed'");
    for (const next of [["wrong", "right"], ["right", "wrong"], ["right"]]) {
      await read();
      const before = await sessions();
      expect(before).not.toEqual([]);
      passwords = next;
      await read();
      for (const session of before) await expect.poll(sessions).not.toContainEqual(session);
    }
  });

  test.each([
    ["a wrong password", "require", { passwords: () => ["wrong"] }, /password authentication failed/],
    ["no password", "require", { passwords: undefined }, /password/],
    ["no TLS", "disable", {}, /pg_hba.conf rejects connection/],
    ["a foreign authority", "verify-ca", trusting("stranger.crt"), /certificate/],
    ["a foreign schema", "require", { schema: "else" }, /permission denied for database/],
  ])("%s is INVALID_CONFIGURATION, with address and cause", async (_, mode, options, cause) => {
    const error = await open(mode as SslMode, options as Partial<NodeOptions>)
      .createLog("a")
      .catch((reason: unknown) => reason);
    expect(error).toMatchObject({ code: "INVALID_CONFIGURATION", outcome: "definite" });
    expect((error as Error).message).toMatch(cause);
    expect((error as Error).message).toContain(`localhost:${server.ports[0]}`);
  });
});
