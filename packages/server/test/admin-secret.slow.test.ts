/** The admin's token is replaced on a running server. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import { buffer } from "node:stream/consumers";
import { silentLog } from "@quipu/platform/process/log";
import { fingerprintOf } from "@quipu/platform/secrets/secret-watch";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test, vi } from "vitest";
import { fetchStatus, nodeLogin, openStream, requestDocument } from "../src/admin/endpoint.ts";
import { SecretList } from "../src/config/secret-list.ts";
import { createApplication } from "../src/http/application.ts";
import { registerStatus } from "../src/http/status.ts";
import { Metrics } from "../src/metrics/metrics.ts";
import { Users } from "../src/users/users.ts";

const root = temporaryDirectory();
const [old, next] = ["the-old-token-of-the-admin", "the-new-token-of-the-admin"];

test("both tokens work for a while; then the old one is refused, and its stream ends", async () => {
  const file = path.join(root, "admin-secret");
  writeFileSync(file, old, { mode: 0o600 });
  const adminSecrets = new SecretList({ setting: "--admin-secret-file", file, parse: String });
  const node = await openNodeIn(path.join(root, "data"), { adminSecrets });
  onTestFinished(() => node.close());
  const endpoint = `http://127.0.0.1:${node.endpoints.http.port}`;
  const replace = async (...tokens: readonly string[]): Promise<void> => {
    writeFileSync(file, `${tokens.join("\n")}\n`);
    await adminSecrets.findChange()?.accept();
    const shown = (): unknown => node.status().secrets?.["admin-secret"];
    await expect.poll(shown, { timeout: 30_000 }).toBe(tokens.map(fingerprintOf).toSorted().join(" "));
  };
  const streamOf = async (token: string): Promise<{ hasEnded: boolean }> => {
    const pieces = await openStream(endpoint, "/v1/events?prefix=quiet:", { QUIPU_TOKEN: token });
    const stream = { hasEnded: false };
    void buffer(pieces)
      .catch(String)
      .then(() => (stream.hasEnded = true));
    return stream;
  };

  await replace(old, next);
  const [ofOld, ofNew] = [await streamOf(old), await streamOf(next)];
  await replace(next);
  await expect.poll(() => ofOld.hasEnded).toBe(true);
  await expect(fetchStatus(endpoint, { QUIPU_TOKEN: old })).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
  // A standby may have both tokens for longer, in any order.
  // It may also have inherited the old one from the operator's shell.
  vi.stubEnv("QUIPU_TOKEN", old);
  const login = nodeLogin({ values: [next, old] });
  vi.unstubAllEnvs();
  const status = await fetchStatus(endpoint, login);
  expect([status.settings?.warnings, status.secrets, ofNew.hasEnded]).toEqual([
    [],
    { "admin-secret": fingerprintOf(next) },
    false,
  ]);

  const rights = { read: [], write: [], rules: [], isAdmin: false };
  const user = await requestDocument(endpoint, "PUT", "/v1/users/shop", { QUIPU_TOKEN: next }, rights);
  expect(await fetchStatus(endpoint, { QUIPU_TOKEN: (user as { token: string }).token })).not.toHaveProperty("secrets");
});

test("even an admin gets no fingerprints from a node that does not know its cluster's settings", async () => {
  const node = await openNodeIn(path.join(root, "starting"));
  onTestFinished(() => node.close());
  const status = { ...node.status(), secrets: { "cluster-secret": "1f0c8a52" } };
  delete status.settings;
  const application = await createApplication({ users: new Users([old]), log: silentLog });
  onTestFinished(() => application.close());
  registerStatus(application, { status: () => status, metrics: new Metrics() });
  const reply = await application.inject({ url: "/v1/cluster", headers: { authorization: `Bearer ${old}` } });
  expect([reply.statusCode, reply.body.includes("1f0c8a52")]).toEqual([200, false]);
});
