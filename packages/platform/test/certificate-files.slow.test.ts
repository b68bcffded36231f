/** A certificate renewal that fails half-way leaves the old certificates in use, with an error in the log. */
import path from "node:path";
import { generateKeyPairSync } from "node:crypto";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { CertificateFiles } from "../src/tls/certificate-files.ts";
import { createCertificates } from "../src/tls/create-certificates.ts";
import { type TestCertificates, testCertificates } from "@quipu/testkit/fixtures/certificates";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { watchedSecrets } from "@quipu/testkit/fixtures/watched-secrets";
import { beforeAll, expect, test } from "vitest";

const root = temporaryDirectory();
let certificates: TestCertificates;
let others: TestCertificates;
beforeAll(async () => {
  certificates = await testCertificates(root, "old", "new");
  others = await testCertificates(path.join(root, "others"), "new");
  await createCertificates(root, [{ name: "expired", hosts: [] }], -0.01);
});

const names = ["tls.crt", "tls.key", "ca.crt"] as const;
const place = (name: string, directory: string): void =>
  cpSync(certificates.directory(name), directory, { recursive: true });

/** `spoil` gets the directory after a renewal. */
async function expectOldFiles(spoil: (directory: string) => void, problem: RegExp): Promise<void> {
  const directory = mkdtempSync(path.join(root, "node-"));
  place("old", directory);
  const files = new CertificateFiles(directory, "--tls", { certificate: true, ca: false });
  files.isForNodes = true;
  const watch = watchedSecrets(files);
  const { errors, monitor } = watch;
  place("new", directory);
  spoil(directory);
  await watch.check(3);
  expect([files.certificate, files.key, files.ca]).toEqual(names.map((name) => certificates.read("old", name)));
  expect(errors).toEqual([expect.stringMatching(problem)]);
  expect(monitor.status).toMatchObject([{ name: "secrets", needsAttention: true, lastError: errors[0] }]);
  place("new", directory);
  await watch.check();
  expect(monitor.status).toMatchObject([{ needsAttention: false }]);
  expect(files.certificate).toBe(certificates.read("new", "tls.crt"));
}

const damages: Readonly<Record<string, (text: string) => string>> = {
  empty: () => "",
  "cut off": (text) => text.slice(0, 100),
  "cut off in its second block": (text) => text + text.slice(0, 100),
  "cut off in the first line of its second block": (text) => `${text}--`,
  "filled with zeros": (text) => "\0".repeat(text.length),
};

for (const name of names) {
  test.each(Object.entries(damages))(`${name} is %s`, (_, damage) => {
    const text = damage(certificates.read("new", name));
    return expectOldFiles(
      (directory) => writeFileSync(path.join(directory, name), text),
      new RegExp(`${name} is empty`),
    );
  });

  test(`${name} is missing`, () => {
    return expectOldFiles((directory) => rmSync(path.join(directory, name)), new RegExp(`cannot read .*${name}`));
  });
}

test("the new key is of another type, and its certificate is not there yet", () => {
  const key = generateKeyPairSync("ed25519").privateKey.export({ type: "pkcs8", format: "pem" });
  return expectOldFiles((directory) => writeFileSync(path.join(directory, "tls.key"), key), /is not the key for/);
});

test("the new certificate has expired", () => {
  return expectOldFiles((directory) => place("expired", directory), /has expired/);
});

test.each([
  ["only ca.crt", ["ca.crt"]],
  ["only the certificate", ["tls.crt", "tls.key"]],
  ["all at once", names],
] as const)("a node does not move to another authority without trusting both: %s", (_, files) => {
  const spoil = (directory: string): void => {
    for (const file of files) writeFileSync(path.join(directory, file), others.read("new", file));
  };
  return expectOldFiles(spoil, /ca.crt lacks the CA/);
});

test("a server does not start with an empty file", () => {
  const directory = mkdtempSync(path.join(root, "node-"));
  place("old", directory);
  writeFileSync(path.join(directory, "tls.crt"), "");
  expect(() => new CertificateFiles(directory, "--tls", { certificate: true, ca: false })).toThrow(/tls.crt is empty/);
});
