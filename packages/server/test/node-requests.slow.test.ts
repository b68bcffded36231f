/** HTTPS requests to nodes that share a certificate from a private authority, which does not list their addresses. */
import path from "node:path";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import { createCertificates } from "@quipu/platform/tls/create-certificates";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test } from "vitest";
import { clusterLogin, fetchStatus, nodeLogin } from "../src/admin/endpoint.ts";
import type { Configuration } from "../src/config/settings.ts";

const root = temporaryDirectory();
const holders = ["pods", "other"].map((name) => ({ name, hosts: [`${name}.example`] }));
await createCertificates(root, holders, 1);
const filesOf = (name: string) => new CertificateFiles(path.join(root, name), "--tls", { certificate: true, ca: true });

/** The address is one of this machine, but no certificate has it. */
async function openPod(name: string, requiresClientCertificate: boolean, changes: Partial<Configuration> = {}) {
  const tls = { files: filesOf("pods"), requiresClientCertificate };
  const node = await openNodeIn(path.join(root, name), { bind: "127.0.0.2", tls, ...changes });
  onTestFinished(() => node.close());
  return { node, endpoint: `https://127.0.0.2:${node.endpoints.http.port}` };
}

test("a node trusts its own authority and names, and shows its certificate", { timeout: 60_000 }, async () => {
  const { endpoint } = await openPod("primary", true);
  await expect(fetchStatus(endpoint, nodeLogin(undefined, filesOf("other")))).rejects.toThrow("for another name");
  const { node } = await openPod("standby", true, { standbyOf: [endpoint] });
  expect(node.status()).toMatchObject({ ready: true, follows: { problem: null, featureLevel: expect.any(Number) } });
});

test("a command accepts the certificate of its endpoint at the address of a node", async () => {
  const { endpoint } = await openPod("pod", false);
  const through = (host: string) => fetchStatus(endpoint, clusterLogin({}, [`https://${host}:7380`]));
  for (const host of ["other.example", "localhost"]) await expect(through(host)).rejects.toThrow("for another name");
  expect(await through("pods.example")).toMatchObject({ ready: true });
});

test("https at a port without TLS is explained", async () => {
  const { endpoint } = await openPod("plain", false, { tls: undefined });
  await expect(fetchStatus(endpoint, {})).rejects.toThrow("does not use TLS");
});
