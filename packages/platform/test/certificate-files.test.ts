/** A certificate renewal that fails half-way leaves the old certificates in use, with an error in the log. */
import path from "node:path";
import { generateKeyPairSync } from "node:crypto";
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { silentLog } from "../src/process/log.ts";
import { CertificateFiles, renewalCheckMs } from "../src/tls/certificate-files.ts";
import { createCertificates } from "../src/tls/create-certificates.ts";
import { ControllerMonitor } from "@quipu/shard";
import { type TestCertificates, testCertificates } from "@quipu/testkit/fixtures/certificates";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { TimerClock } from "@quipu/testkit/fixtures/timer-clock";
import { beforeAll, expect, test } from "vitest";

const root = temporaryDirectory();
let certificates: TestCertificates;
beforeAll(async () => {
  certificates = await testCertificates(root, "old", "new");
  await createCertificates(root, [{ name: "expired", hosts: [] }], -0.01);
});

const names = ["tls.crt", "tls.key", "ca.crt"] as const;
const place = (name: string, directory: string): void =>
  cpSync(certificates.directory(name), directory, { recursive: true });

/** `spoil` gets the directory after a renewal. */
function expectOldFiles(spoil: (directory: string) => void, problem: RegExp): void {
  const directory = mkdtempSync(path.join(root, "node-"));
  place("old", directory);
  const files = new CertificateFiles(directory, "--tls", { certificate: true, ca: false });
  const [clock, errors] = [new TimerClock(), [] as unknown[]];
  const monitor = new ControllerMonitor(clock, () => undefined);
  afterTest(files.watch(clock, { ...silentLog, error: ({ error }) => errors.push(error) }, monitor));
  place("new", directory);
  spoil(directory);
  clock.runOut(0);
  clock.runOut(renewalCheckMs);
  expect([files.certificate, files.key, files.ca]).toEqual(names.map((name) => certificates.read("old", name)));
  expect(errors).toEqual([expect.stringMatching(problem)]);
  expect(monitor.status).toMatchObject([{ name: "certificates", failures: 2, lastError: errors[0] }]);
  place("new", directory);
  clock.runOut(renewalCheckMs);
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
    expectOldFiles((directory) => writeFileSync(path.join(directory, name), text), new RegExp(`${name} is empty`));
  });

  test(`${name} is missing`, () => {
    expectOldFiles((directory) => rmSync(path.join(directory, name)), new RegExp(`cannot read .*${name}`));
  });
}

test("the new key is of another type, and its certificate is not there yet", () => {
  const key = generateKeyPairSync("ed25519").privateKey.export({ type: "pkcs8", format: "pem" });
  expectOldFiles((directory) => writeFileSync(path.join(directory, "tls.key"), key), /is not the key of/);
});

test("the new certificate has expired", () => {
  expectOldFiles((directory) => place("expired", directory), /has expired/);
});

test("a server does not start with an empty file", () => {
  const directory = mkdtempSync(path.join(root, "node-"));
  place("old", directory);
  writeFileSync(path.join(directory, "tls.crt"), "");
  expect(() => new CertificateFiles(directory, "--tls", { certificate: true, ca: false })).toThrow(/tls.crt is empty/);
});
